// Package privilege lists the settings that give a container more than an ordinary one has. It is pure.
//
// Only an admin may deploy or enter a service with any privilege, and no preview may have one (package roles). The
// exception is a host path that a policy grants. A disaster recovery drill does not run a task with a privilege that
// can lead outside (package drill). See docs/internals/design/authorization.md.
package privilege

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/volume/homes"
)

// Kind is a class of privileges.
type Kind int

// The values of [Kind].
const (
	Privileged Kind = iota // privileged mode, or the host's devices
	PrivilegedHook
	GPU
	SharedNamespace
	HostNetwork
	HostNamespace // its processes, or its shared memory
	Runtime
	HostMount
	VolumeDriver
	Capability
	SecurityProfile
	KernelSetting

	// KindCount is the number of kinds.
	KindCount
)

// Privilege is one setting of a service or task.
type Privilege struct {
	Kind Kind
	// Text names the setting in a message, as in "the capability NET_ADMIN".
	Text string
	// CanLeadOutside means that a program could use it to reach other machines in spite of an egress list.
	CanLeadOutside bool
	// Mount is set for a HostMount.
	Mount *mount.Mount
}

var (
	// localCapabilities has those that every container gets, and those that databases ask for.
	localCapabilities = strings.Fields(`AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE
		NET_RAW SETFCAP SETGID SETPCAP SETUID SYS_CHROOT IPC_LOCK SYS_NICE SYS_RESOURCE`)
	// localPaths are neither a socket nor a network share.
	localPaths = []string{"/etc/localtime", "/etc/timezone", "/etc/ssl/certs", "/usr/share/zoneinfo"}

	ordinaryUlimits = []string{"core", "memlock", "nofile", "nproc", "stack"}
)

// OfService returns the privileges of a service's containers and hooks.
func OfService(spec *swarm.ServiceSpec) []Privilege {
	access, err := cluster.ParseAccess(spec.Labels)
	return ofTemplate(&spec.TaskTemplate, access != nil || err != nil)
}

// OfTask returns the privileges of a task, which may differ from those that its service has now.
func OfTask(t *cluster.Task) []Privilege { return ofTemplate(&t.Spec, t.Access != nil) }

func ofTemplate(t *swarm.TaskSpec, hasAccess bool) (all []Privilege) {
	if hasAccess {
		text := fmt.Sprintf("privileges or devices (%s, %s)", cluster.LabelPrivileged, cluster.LabelDevices)
		all = append(all, Privilege{Kind: Privileged, Text: text, CanLeadOutside: true})
	}
	if label := cluster.FindPrivilegedHook(t); label != "" {
		text := "a privileged hook (" + label + ")"
		all = append(all, Privilege{Kind: PrivilegedHook, Text: text, CanLeadOutside: true})
	}
	if cluster.UsesNetwork(t, cluster.HostNetwork) {
		all = append(all, Privilege{Kind: HostNetwork, Text: "the host's network", CanLeadOutside: true})
	}

	c := cmp.Or(t.ContainerSpec, &swarm.ContainerSpec{})
	if c.Labels[cluster.LabelGPUs] != "" { // their specs mount the host's devices and run its programs
		all = append(all, Privilege{Kind: GPU, Text: "GPUs (" + cluster.LabelGPUs + ")"})
	}
	for _, donor := range cluster.Donors(t) { // it gets whatever an admin gives that service
		all = append(all, Privilege{Kind: SharedNamespace, Text: fmt.Sprintf("a namespace of service %q", donor)})
	}

	for _, m := range c.Mounts {
		if p, ok := OfMount(m); ok {
			all = append(all, p)
		}
	}
	return slices.Concat(all, ofSecurityOptions(c), ofKernelSettings(c), ofRunOptions(cluster.RunOptionsOf(t)))
}

func ofRunOptions(o cluster.RunOptions) (all []Privilege) {
	if o.PID != "" {
		const text = "the host's processes (pid: host)"
		all = append(all, Privilege{Kind: HostNamespace, Text: text, CanLeadOutside: true})
	}
	if o.IPC != "" { // the host's /dev/shm may have sockets
		all = append(all, Privilege{Kind: HostNamespace, Text: "the host's memory (ipc: host)", CanLeadOutside: true})
	}
	if o.Runtime != "" { // it may mount devices, or replace a default runtime that isolates more
		all = append(all, Privilege{Kind: Runtime, Text: fmt.Sprintf("the runtime %q", o.Runtime)})
	}
	if o.CPUShares > cluster.DefaultCPUShares { // they take CPU time from other stacks
		text := fmt.Sprintf("more than %d CPU shares", cluster.DefaultCPUShares)
		all = append(all, Privilege{Kind: KernelSetting, Text: text})
	}
	return all
}

// OfMount returns the privilege that a mount needs, if it needs one. A mount of an unknown type does.
func OfMount(m mount.Mount) (Privilege, bool) {
	switch m.Type {
	case mount.TypeTmpfs, mount.TypeImage:
		return Privilege{}, false
	case mount.TypeVolume:
		driver := cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).DriverConfig
		if driver == nil || (len(driver.Options) == 0 && homes.HasLocalDriver(m)) {
			return Privilege{}, false
		}

		text := fmt.Sprintf("the driver or driver options of volume %q", m.Source)
		return Privilege{Kind: VolumeDriver, Text: text, CanLeadOutside: !homes.HasLocalDriver(m)}, true
	}

	if cluster.OnlyReadsTimeZone(m) {
		return Privilege{}, false
	}

	text := fmt.Sprintf("the %s mount of %q", cmp.Or(m.Type, mount.TypeBind), m.Source)
	isLocal := m.Type == mount.TypeBind && slices.Contains(localPaths, path.Clean(m.Source))
	return Privilege{
		Kind:           HostMount,
		Text:           text,
		CanLeadOutside: !isLocal,
		Mount:          new(m),
	}, true
}

func ofSecurityOptions(c *swarm.ContainerSpec) (all []Privilege) {
	for _, name := range c.CapabilityAdd {
		isLocal := slices.Contains(localCapabilities, strings.TrimPrefix(strings.ToUpper(name), "CAP_"))
		all = append(all, Privilege{Kind: Capability, Text: "the capability " + name, CanLeadOutside: !isLocal})
	}

	options := cmp.Or(c.Privileges, &swarm.Privileges{})
	if options.Seccomp != nil {
		all = append(all, Privilege{Kind: SecurityProfile, Text: "the setting Privileges.Seccomp"})
	}
	if options.AppArmor != nil {
		all = append(all, Privilege{Kind: SecurityProfile, Text: "the setting Privileges.AppArmor"})
	}
	if options.SELinuxContext != nil {
		all = append(all, Privilege{Kind: SecurityProfile, Text: "the setting Privileges.SELinuxContext"})
	}
	return all
}

func ofKernelSettings(c *swarm.ContainerSpec) (all []Privilege) {
	if c.OomScoreAdj != 0 {
		all = append(all, Privilege{Kind: KernelSetting, Text: "the setting ContainerSpec.OomScoreAdj"})
	}

	for _, key := range slices.Sorted(maps.Keys(c.Sysctls)) {
		if !strings.HasPrefix(key, "net.") || strings.Contains(key, "/") {
			all = append(all, Privilege{Kind: KernelSetting, Text: fmt.Sprintf("the sysctl %q", key)})
		}
	}

	for _, u := range c.Ulimits {
		if u != nil && !IsOrdinaryUlimit(u.Name) {
			all = append(all, Privilege{Kind: KernelSetting, Text: fmt.Sprintf("the ulimit %q", u.Name)})
		}
	}
	return all
}

// IsOrdinaryUlimit reports whether a container or a build may set a ulimit without a privilege.
func IsOrdinaryUlimit(name string) bool { return slices.Contains(ordinaryUlimits, name) }
