package compose

import (
	"cmp"
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/platforms"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// extras holds the settings of a service for which docker/cli's loader has no field.
type extras struct {
	groups              []string
	platform            *swarm.Platform
	tmpfsModes          map[string]int        // by target; 0 is the default
	tmpfsOptions        map[string][][]string // by target
	createsSource       map[string]bool       // by the clean target of a bind
	aliases             map[string][]string   // by network, in addition to those of the files
	tiedTo, volumesFrom []string              // see together.go
	joinsNetwork        bool
	pullsAlways         bool
	dnsOptions          []string
	swap, swappiness    *int64
	memswapLimit        string // from which swap comes
	privileges          *swarm.Privileges
	bindAddresses       map[portKey][]string // those of `ports`, if a label of the user replaces them
	onIPv4              map[portKey]bool     // the ports that are written with 0.0.0.0, and not for IPv6 too
}

func (a *adapter) extrasOf(name string) *extras {
	if a.extras[name] == nil {
		a.extras[name] = &extras{
			tmpfsModes:    map[string]int{},
			tmpfsOptions:  map[string][][]string{},
			createsSource: map[string]bool{},
			aliases:       map[string][]string{},
		}
	}
	return a.extras[name]
}

func (e *extras) apply(task *swarm.TaskSpec) {
	task.ContainerSpec.Groups = e.groups
	task.Resources.SwapBytes, task.Resources.MemorySwappiness = e.swap, e.swappiness
	if len(e.dnsOptions) > 0 {
		task.ContainerSpec.DNSConfig = cmp.Or(task.ContainerSpec.DNSConfig, &swarm.DNSConfig{})
		task.ContainerSpec.DNSConfig.Options = e.dnsOptions
	}

	if e.privileges != nil {
		p := *e.privileges
		p.CredentialSpec = task.ContainerSpec.Privileges.CredentialSpec
		task.ContainerSpec.Privileges = &p
	}

	if e.joinsNetwork {
		task.Networks = nil
	}
	if e.platform != nil {
		task.Placement.Platforms = PlacementPlatforms(*e.platform)
	}

	for i := range task.ContainerSpec.Mounts {
		e.completeMount(&task.ContainerSpec.Mounts[i])
	}
}

func (e *extras) completeMount(m *mount.Mount) {
	if options := e.tmpfsOptions[m.Target]; m.Type == mount.TypeTmpfs && len(options) > 0 {
		m.TmpfsOptions = cmp.Or(m.TmpfsOptions, &mount.TmpfsOptions{})
		m.TmpfsOptions.Options = options
	}
	if m.TmpfsOptions != nil {
		m.TmpfsOptions.Mode = os.FileMode(e.tmpfsModes[m.Target])
	}

	if m.Type == mount.TypeBind && e.createsSource[path.Clean(m.Target)] {
		m.BindOptions = cmp.Or(m.BindOptions, &mount.BindOptions{})
		m.BindOptions.CreateMountpoint = true
	}
}

// takeExtras moves group_add and platform into the service's extras.
func (a *adapter) takeExtras(name string) {
	e := a.extrasOf(name)
	for _, v := range a.takeList(name, "group_add") {
		if group := a.text(v); group != "" && !slices.Contains(e.groups, group) {
			e.groups = append(e.groups, group)
		}
	}

	for _, v := range a.takeKey(name, "platform") {
		e.platform = nil
		text := a.text(v)
		if text == "" {
			continue
		}

		p, err := platforms.Parse(text)
		if err != nil {
			msg := fmt.Sprintf("services.%s.platform: %q is not OS/ARCH, such as linux/amd64", name, text)
			a.refuse(msg, name, "platform")
		}

		if text == p.OS {
			p.Architecture = "" // Parse fills in the client's
		}

		e.platform = &swarm.Platform{OS: p.OS, Architecture: p.Architecture}
	}
}

// usualMode matches the digits of the file modes that people use.
var usualMode = regexp.MustCompile(`^[12]?[4-7][014-7]{2}$`)

// lacksLeadingZero reports whether a mode given as a decimal number was probably meant as octal. Tools do print modes
// in decimal, so the few numbers that make sense both ways do not count.
func lacksLeadingZero(mode any) bool {
	n, ok := mode.(int)
	return ok && usualMode.MatchString(strconv.Itoa(n)) && !slices.Contains([]int{0o640, 0o710, 0o711, 0o770, 0o777}, n)
}

// parseMode returns a file mode given as a number or as octal text. keys begin below "services".
func (a *adapter) parseMode(mode any, keys ...string) int {
	if n, ok := mode.(int); ok && n >= 0 {
		return n
	}

	text := a.text(mode)
	n, err := strconv.ParseUint(strings.TrimPrefix(text, "0o"), 8, 31)
	if err != nil {
		n, err = strconv.ParseUint(text, 0, 31) // Docker reads a variable such as 288 as decimal
	}
	if err != nil {
		a.refuse(fmt.Sprintf("services.%s: %q is not a file mode such as 0440", strings.Join(keys, "."), text), keys...)
	}

	return int(n)
}

// convertFileModes turns the modes of a service's secrets or configs into numbers.
func (a *adapter) convertFileModes(name string, s map[string]any, key string) {
	for i, ref := range mappings(s[key]) {
		if ref["mode"] == nil {
			continue
		}

		keys := []string{name, key, strconv.Itoa(i), "mode"}
		mode := a.parseMode(ref["mode"], keys...)
		if lacksLeadingZero(ref["mode"]) {
			a.warn(fmt.Sprintf("services.%s.%s: mode %d is decimal, so the file gets %#[3]o (%s): write 0%[3]d",
				name, key, mode, os.FileMode(mode)), keys...)
		}

		ref["mode"] = mode
	}
}

// PlacementPlatforms returns the platforms of an image as a service's placement lists them.
func PlacementPlatforms(all ...swarm.Platform) []swarm.Platform {
	all = slices.Clone(all)
	for i := range all {
		if all[i].Architecture == "arm" {
			all[i].Architecture = "" // as in Docker: such nodes report names like armv7l
		}
	}
	return all
}
