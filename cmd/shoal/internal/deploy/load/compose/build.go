package compose

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/docker/cli/cli/compose/types"
	"github.com/moby/moby/api/types/swarm"
	"go.yaml.in/yaml/v3"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// unbuiltImage stands in for the image of a service that names none, until a deploy has built it.
const unbuiltImage = cluster.SwarmImageHost + "/unbuilt"

// Build is the `build` section of a service.
type Build struct {
	Service string // as in the file, without the stack's name
	Image   string // the service's `image`, or ""
	// IsIgnored means that Image is deployed as it is. If the files are read so, the fields below are empty.
	IsIgnored bool

	// Context is an absolute folder, or "" if Recipe.Remote is set.
	Context string
	// Recipe has a Dockerfile only from dockerfile_inline. Its DockerfilePath is as written.
	Recipe    shoalapi.BuildRecipe
	Platforms []string
	CacheFrom []string
	NoCache   bool
	Pull      bool
	// Secrets gives the key of a top-level secret for each ID by which the Dockerfile may ask.
	Secrets map[string]string
	// Contexts holds additional_contexts, by [ContextName].
	Contexts map[string]NamedContext

	// PullPolicy is the service's pull_policy, or "". CheckInterval is the [cluster.LabelImageCheck] that follows from
	// it while the service runs the registry's image.
	PullPolicy, CheckInterval string

	adapter *adapter
	written any            // the value of the key `build`
	section map[string]any // in the long form
}

// NamedContext is an entry of additional_contexts. One field is set.
type NamedContext struct{ Folder, Remote, Service, Image string }

// CopyOnly returns a section whose image holds the files of one of b's Contexts, and nothing else.
func (b *Build) CopyOnly(c NamedContext) *Build {
	return &Build{
		Service: b.Service,
		Context: c.Folder,
		Recipe:  shoalapi.BuildRecipe{Dockerfile: "FROM scratch\nCOPY . /\n", Remote: c.Remote},
		adapter: b.adapter,
	}
}

// Position returns the line of a key of the section, or of the section itself.
func (b *Build) Position(key ...string) Position {
	return b.adapter.positionOf(append([]string{"services", b.Service, "build"}, key...)...)
}

// Builds returns the build sections of the stack's services, sorted by service.
func (s *Stack) Builds() []*Build { return s.adapter.builds }

// IsImageOf reports whether a reference names the image of a section. Compose calls a build without an `image`
// PROJECT-SERVICE.
func (s *Stack) IsImageOf(image string, b *Build) bool {
	names := []string{b.Image}
	if !b.NamesRegistryImage() {
		names = append(names, strings.ToLower(s.Name+"-"+b.Service))
		if p := s.adapter.Preview; p != nil { // the files were written for production's name
			names = append(names, strings.ToLower(p.Parent+"-"+b.Service))
		}
	}

	name := cluster.ImageName(image)
	return name != "" && slices.ContainsFunc(names, func(other string) bool { return cluster.ImageName(other) == name })
}

// Platform returns a service's `platform` and its line, or nil.
func (s *Stack) Platform(service string) (*swarm.Platform, Position) {
	return s.adapter.extrasOf(service).platform, s.adapter.positionOf("services", service, "platform")
}

// SecretFiles returns the absolute paths of the files that the stack's secrets are read from.
func (s *Stack) SecretFiles() (paths []string) {
	for _, secret := range s.config.Secrets {
		if secret.File != "" {
			paths = append(paths, secret.File)
		}
	}
	return paths
}

// TakeBuildSecrets returns the values of the secrets that builds use, by key. It removes those that no service mounts
// from s.Secrets, so that the swarm never stores them.
func (s *Stack) TakeBuildSecrets() map[string][]byte {
	values := map[string][]byte{}
	for _, b := range s.Builds() {
		for _, key := range b.Secrets {
			name := cmp.Or(s.config.Secrets[key].Name, s.namespace.Scope(key))
			i := slices.IndexFunc(s.Secrets, func(spec swarm.SecretSpec) bool { return spec.Name == name })
			if i < 0 {
				continue
			}

			values[key] = s.Secrets[i].Data
			if !s.mountsSecret(key) {
				s.Secrets = slices.Delete(s.Secrets, i, i+1)
			}
		}
	}

	return values
}

func (s *Stack) mountsSecret(key string) bool {
	return slices.ContainsFunc(s.config.Services, func(svc types.ServiceConfig) bool {
		return slices.ContainsFunc(svc.Secrets, func(ref types.ServiceSecretConfig) bool { return ref.Source == key })
	})
}

// isBuilt reports whether a deploy builds the service. Only then do the variables in its section count.
func (a *adapter) isBuilt(name string) bool {
	return a.hasKey(name, "build") && (a.Build || !a.hasKey(name, "image"))
}

// takeBuild moves the service's build section into a.builds.
func (a *adapter) takeBuild(name string) {
	b := &Build{Service: name, IsIgnored: !a.isBuilt(name), adapter: a}
	values := a.takeKey(name, "build")
	if len(values) == 0 {
		return
	}

	b.written = values[len(values)-1]
	a.builds = append(a.builds, b)
	for s := range a.definitions(name) {
		if image, ok := s["image"].(string); ok {
			b.Image = image
		}
	}

	if b.IsIgnored {
		a.warnIgnored("`image` is deployed as it is, unless you add --build", "services", name, "build")
		return
	}

	for s := range a.definitions(name) {
		s["image"] = cmp.Or(b.Image, unbuiltImage)
	}

	buildReader{a, b}.readSection()
}

// ReadAnyway returns an ignored section with its fields filled in. Its errors are dropped, since nothing is built.
func (b *Build) ReadAnyway() *Build {
	scratch := *b.adapter
	scratch.findings, scratch.variableFindings, scratch.inputs = nil, nil, newInputLog()

	read := &Build{Service: b.Service, adapter: &scratch, written: b.written}
	buildReader{&scratch, read}.readSection()
	return read
}

// readSection fills in the build from what the file has written.
func (r buildReader) readSection() {
	b := r.build
	switch section := b.written.(type) {
	case string:
		b.section = map[string]any{"context": section}
	case map[string]any:
		b.section = section
	default:
		r.refuse("must be a folder or a mapping")
	}

	for _, key := range slices.Sorted(maps.Keys(b.section)) {
		if value := b.section[key]; value != nil && !strings.HasPrefix(key, "x-") {
			r.readKey(key, value)
		}
	}

	r.resolveContext()
}

var (
	// remoteContext and sshContext match the contexts that are no folder.
	remoteContext = regexp.MustCompile(`^(https?://|git://|github\.com/)`)
	sshContext    = regexp.MustCompile(`^(ssh://|[\w.-]+@[\w.-]+:)`)
)

// resolveContext makes the context an absolute folder, or a URL.
func (r buildReader) resolveContext() {
	b := r.build
	home, hasHome := r.lookup("HOME")
	switch {
	case sshContext.MatchString(b.Context):
		r.refuse("cannot be fetched by SSH, since the node has no key: use an https:// URL, or a clone", "context")
	case remoteContext.MatchString(b.Context):
		b.Recipe.Remote, b.Context = b.Context, ""
	case hasHome && strings.HasPrefix(b.Context+"/", "~/"):
		b.Context = filepath.Join(home, b.Context[1:])
	case !filepath.IsAbs(b.Context):
		b.Context = filepath.Join(r.dir, b.Context)
	}

	if b.Recipe.Dockerfile != "" && b.Recipe.DockerfilePath != "" {
		r.refuse("cannot be used together with dockerfile: remove one", "dockerfile_inline")
	}
}

// withBuilds returns cfg as a value that encodes with the sections of the services that are built.
func (a *adapter) withBuilds(cfg *types.Config) (any, error) {
	built := slices.DeleteFunc(slices.Clone(a.builds), func(b *Build) bool { return b.IsIgnored })
	if len(built) == 0 {
		return cfg, nil
	}

	for _, b := range built {
		i := slices.IndexFunc(cfg.Services, func(s types.ServiceConfig) bool { return s.Name == b.Service })
		cfg.Services[i].Image = b.Image
		cfg.Services[i].Build.Context = "." // makes the key appear
	}

	var root yaml.Node
	if err := root.Encode(cfg); err != nil {
		return nil, err
	}

	_, services := findEntry(&root, "services")
	for _, b := range built {
		_, service := findEntry(services, b.Service)
		_, section := findEntry(service, "build")
		b.section["context"] = cmp.Or(b.Recipe.Remote, b.Context)
		if err := section.Encode(b.section); err != nil {
			return nil, fmt.Errorf("service %s: %w", b.Service, err)
		}
	}

	return &root, nil
}
