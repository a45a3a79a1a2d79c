package history

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
)

// The folders of a container in which the twins write and look.
const (
	// OwnFolder belongs to the container itself, and no mount covers it.
	OwnFolder = "/own"
	// ImageVolume is the VOLUME of the image that the option image-volume chooses.
	ImageVolume = "/var/lib/app"
	// MountsFolder has the targets of all mounts below it.
	MountsFolder = "/app"
	// SecretsFolder has the file of the option secret.
	SecretsFolder = "/run/secrets"
)

// The files of a project that an option makes a part of a service.
const (
	secretFile = "secret.txt"
	codeFile   = "code.txt"
)

// optionValues has the values that each option of a service can have. "" stands for the bare word, and nil for a
// number or a name.
var optionValues = map[string][]string{
	"build":        {""},
	"image-volume": {""},
	"pull-always":  {""},
	"global":       {""},
	"health":       {""},
	"profile":      {""},
	"secret":       {""},
	"spread":       {""},
	"start-first":  {""},
	"worker":       {""},
	"port":         {"", "loopback"},
	"job":          {"", "fails"},
	"broken":       {"crash", "health"},
	"restart":      {"no", "always", "on-failure", "unless-stopped"},
	"replicas":     {"2"},
	"node":         {"1", "2", "3"},
	"needs":        nil,
	"release":      nil,
}

// Mount is an entry of a service's volumes.
type Mount struct {
	// Source is a volume's name, a path that begins with a dot, a host folder that begins with a slash, or empty for
	// an anonymous volume. The volume "common" has that very name in every project.
	Source   string
	Target   string
	ReadOnly bool
}

// commonVolume is the volume whose name does not begin with its project's.
const commonVolume = "common"

func parseMount(text string) (Mount, error) {
	text, readOnly := strings.CutSuffix(text, ":ro")
	source, target, hasSource := strings.Cut(text, ":")
	if !hasSource {
		source, target = "", text
	}

	mount := Mount{Source: source, Target: path.Clean(target), ReadOnly: readOnly}
	switch {
	case !IsWithin(mount.Target, MountsFolder):
		return Mount{}, fmt.Errorf("the target %q is not below %s", target, MountsFolder)
	case mount.IsRelative() && isInHome(source), source == "", plainName.MatchString(strings.TrimPrefix(source, "/")):
		return mount, nil
	}
	return Mount{}, fmt.Errorf("the source %q is no plain name, or leads out of the user's home", source)
}

func (m Mount) String() string {
	text := strings.TrimPrefix(m.Source+":"+m.Target, ":")
	if m.ReadOnly {
		text += ":ro"
	}
	return text
}

// IsRelative reports whether the source is a path from the project's folder.
func (m Mount) IsRelative() bool { return strings.HasPrefix(m.Source, ".") }

// IsHostFolder reports whether the source is an absolute path.
func (m Mount) IsHostFolder() bool { return strings.HasPrefix(m.Source, "/") }

// IsNamedVolume reports whether the source is a volume's name.
func (m Mount) IsNamedVolume() bool { return m.Source != "" && !m.IsRelative() && !m.IsHostFolder() }

// IsWithin reports whether a path is a folder, or lies below it.
func IsWithin(file, folder string) bool { return file == folder || strings.HasPrefix(file, folder+"/") }

// Definition is what the Compose file says of a service.
type Definition struct {
	Options map[string]string
	Mounts  []Mount
}

// Has reports whether an option is set.
func (d Definition) Has(option string) bool {
	_, ok := d.Options[option]
	return ok
}

func (d Definition) clone() Definition {
	return Definition{Options: maps.Clone(d.Options), Mounts: slices.Clone(d.Mounts)}
}

// hasSameContainers reports whether the definitions differ at most in their replicas and published ports.
func (d Definition) hasSameContainers(other Definition) bool {
	d, other = d.clone(), other.clone()
	for _, option := range []string{"replicas", "port"} {
		delete(d.Options, option)
		delete(other.Options, option)
	}
	return maps.Equal(d.Options, other.Options) && slices.Equal(d.Mounts, other.Mounts)
}

// AllMounts returns the mounts, with those that options add.
func (d Definition) AllMounts() []Mount {
	mounts := slices.Clone(d.Mounts)
	if d.Has("image-volume") {
		mounts = append(mounts, Mount{Target: ImageVolume})
	}
	if d.Has("secret") {
		mounts = append(mounts, Mount{Source: "./" + secretFile, Target: SecretsFolder + "/key", ReadOnly: true})
	}
	return mounts
}

// FindMount returns the innermost mount that has a container's file. It reports false for the container's own files.
func (d Definition) FindMount(file string) (Mount, bool) {
	around := slices.DeleteFunc(d.AllMounts(), func(m Mount) bool { return !IsWithin(file, m.Target) })
	if len(around) == 0 {
		return Mount{}, false
	}
	return slices.MaxFunc(around, func(a, b Mount) int { return cmp.Compare(len(a.Target), len(b.Target)) }), true
}

// Edit is a change of the user's files.
type Edit struct {
	// Path begins with the project's name, or with the name of a folder beside the projects.
	Path string
	// Mark is what the edit has appended, if anything.
	Mark      Mark
	IsRemoval bool
}

// Service is a service of a project.
type Service struct {
	Name    string
	Project *Project
	// Port is the port that the service publishes if it has that option.
	Port int
	Definition

	// Deployed is the definition of the last up that included the service. Its options are nil before the first.
	Deployed Definition
	// DeployedAt is the number of that step, and ChangedAt of the last one that changed its containers.
	DeployedAt, ChangedAt int
	// FormerNode is the node from which an up has last moved the service, or 0.
	FormerNode int
	// Pending has the edits that no sound release has delivered to the service, and Delivered those of the last one.
	Pending, Delivered []Edit
}

// Running returns the definition that the service's containers have.
func (s *Service) Running() Definition {
	if s.DeployedAt == 0 {
		return s.Definition
	}
	return s.Deployed
}

// FindSource returns the [Edit.Path] of a container's file, or "" if the file is none of the user's.
func (s *Service) FindSource(file string) string {
	mount, _ := s.Running().FindMount(file)
	if !mount.IsRelative() {
		return ""
	}
	return path.Join(s.Project.Name, mount.Source, strings.TrimPrefix(file, mount.Target))
}

// MountsAny reports whether one of the edits concerns a path that the service mounts.
func (s *Service) MountsAny(edits []Edit) bool {
	for _, mount := range s.Running().AllMounts() {
		source := path.Join(s.Project.Name, mount.Source)
		overlaps := func(e Edit) bool { return IsWithin(e.Path, source) || IsWithin(source, e.Path) }
		if mount.IsRelative() && slices.ContainsFunc(edits, overlaps) {
			return true
		}
	}
	return false
}

func (s *Service) setOptions(words []string) error {
	for _, word := range words {
		option, value, _ := strings.Cut(word, "=")
		values, ok := optionValues[option]
		if !ok {
			return fmt.Errorf("there is no option %q", option)
		}
		if values != nil && !slices.Contains(values, value) {
			return fmt.Errorf("the option %s has the value %q, want one of %q", option, value, values)
		}

		s.Options[option] = value
	}
	return nil
}

// addMount adds a mount, in place of one with the same target.
func (s *Service) addMount(text string) error {
	mount, err := parseMount(text)
	if err != nil {
		return err
	}

	s.Mounts = slices.DeleteFunc(s.Mounts, func(m Mount) bool { return m.Target == mount.Target })
	s.Mounts = append(s.Mounts, mount)
	return nil
}
