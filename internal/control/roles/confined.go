package roles

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// checkConfined returns an error if code in the service's containers could reach the host, or what another stack has
// not shared.
func (f fence) checkConfined(spec *swarm.ServiceSpec) error {
	if err := checkHostAccess(spec); err != nil {
		return err
	}

	c := containerOf(spec)
	for _, m := range c.Mounts {
		if err := f.checkMount(m); err != nil {
			return err
		}
	}

	return cmp.Or(f.checkNetworks(spec), f.checkFiles(c), f.checkNotJoined(spec))
}

// checkNotJoined refuses a service in whose namespaces another runs, since it reaches that one's processes or sockets.
func (f fence) checkNotJoined(spec *swarm.ServiceSpec) error {
	for _, s := range f.snap.StackServices(f.stack) {
		inForce, _ := s.InForce()
		if f.joins(&s.Spec.TaskTemplate, spec.Name) || f.joins(&inForce.Spec.TaskTemplate, spec.Name) {
			return fmt.Errorf("service %q runs in one of its namespaces", s.Spec.Name)
		}
	}
	return nil
}

// checkNoJoinedTask is checkNotJoined for tasks, which may still run after their service was changed or removed.
func (f fence) checkNoJoinedTask(service string) error {
	for t := range store.List[*cluster.Task](f.snap) {
		if f.owns(t.Labels) && f.joins(&t.Spec, service) && f.snap.MayBeRunning(t) {
			return fmt.Errorf("task %s runs in one of its namespaces", t.Name())
		}
	}
	return nil
}

// joins reports whether the tasks of a template run in a namespace of the stack's service with that full name.
func (f fence) joins(t *swarm.TaskSpec, service string) bool {
	return slices.Contains(cluster.Donors(t), strings.TrimPrefix(service, f.stack+"_"))
}

func checkHostAccess(spec *swarm.ServiceSpec) error {
	if access, err := cluster.ParseAccess(spec.Labels); access != nil || err != nil {
		return fmt.Errorf("privileges or devices (%s, %s)", cluster.LabelPrivileged, cluster.LabelDevices)
	}

	if label := cluster.FindPrivilegedHook(&spec.TaskTemplate); label != "" {
		return fmt.Errorf("a privileged hook (%s)", label)
	}

	c := containerOf(spec)
	if c.Labels[cluster.LabelGPUs] != "" { // their specs mount the host's devices and run its programs
		return fmt.Errorf("GPUs (%s)", cluster.LabelGPUs)
	}
	if donors := cluster.Donors(&spec.TaskTemplate); len(donors) > 0 { // it gets whatever an admin gives that one
		return fmt.Errorf("a namespace of service %q", donors[0])
	}
	if slices.Contains(c.Secrets, nil) || slices.Contains(c.Configs, nil) || slices.Contains(c.Ulimits, nil) {
		return fmt.Errorf("an empty reference in service %q", spec.Name)
	}
	for _, m := range c.Mounts {
		if m.Type != mount.TypeVolume && m.Type != mount.TypeTmpfs && m.Type != mount.TypeImage {
			return fmt.Errorf("the %s mount of %q", cmp.Or(m.Type, mount.TypeBind), m.Source)
		}
	}

	return cmp.Or(checkFields(spec), checkKernelSettings(c))
}

func containerOf(spec *swarm.ServiceSpec) *swarm.ContainerSpec {
	return cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
}

func volumeOptionsOf(m mount.Mount) *mount.VolumeOptions {
	return cmp.Or(m.VolumeOptions, &mount.VolumeOptions{})
}

func checkKernelSettings(c *swarm.ContainerSpec) error {
	for _, key := range sortedKeys(c.Sysctls) {
		if !strings.HasPrefix(key, "net.") || strings.Contains(key, "/") {
			return fmt.Errorf("the sysctl %q", key)
		}
	}

	for _, u := range c.Ulimits {
		if !slices.Contains(allowedUlimits, u.Name) {
			return fmt.Errorf("the ulimit %q", u.Name)
		}
	}

	return nil
}

func (f fence) checkNetworks(spec *swarm.ServiceSpec) error {
	for _, a := range spec.TaskTemplate.Networks {
		n, ok := store.Get[*cluster.Network](f.snap, a.Target)
		if !ok {
			return fmt.Errorf("the node's network %q", a.Target)
		}
		if !f.mayUse(n.Spec.Name, n.Spec.Labels) {
			return f.notShared("network", n.Spec.Name)
		}
	}
	return nil
}

// checkFiles checks names as well as IDs, since a rollback to a revision goes by the name once the ID is gone.
func (f fence) checkFiles(c *swarm.ContainerSpec) error {
	for _, r := range c.Secrets {
		s, ok := store.Get[*cluster.Secret](f.snap, r.SecretID)
		if !ok || !f.mayUse(r.SecretName, s.Spec.Labels) || !s.MatchesName(r.SecretName, s.Spec.Name) {
			return f.notShared("secret", r.SecretName)
		}
	}

	for _, r := range c.Configs {
		cfg, ok := store.Get[*cluster.Config](f.snap, r.ConfigID)
		if !ok || !f.mayUse(r.ConfigName, cfg.Spec.Labels) || !cfg.MatchesName(r.ConfigName, cfg.Spec.Name) {
			return f.notShared("config", r.ConfigName)
		}
	}

	return nil
}

func (f fence) mayUse(name string, labels map[string]string) bool {
	return f.owns(labels) || f.isSharedWith(name, labels)
}

func (f fence) notShared(kind, name string) error {
	if p := f.snap.Preview(f.stack); p != nil {
		return fmt.Errorf("%s %q needs the label %s, and an admin's 'shoal stack previews %s --share %[2]s'",
			kind, name, LabelShared, p.Parent)
	}
	return fmt.Errorf("%s %q is not the stack's, and lacks the label %s", kind, name, LabelShared)
}

func (f fence) checkMount(m mount.Mount) error {
	if m.Type != mount.TypeImage {
		return f.checkVolume(m)
	}

	image, ok := store.Get[*cluster.Image](f.snap, cluster.SwarmImageID(m.Source))
	if ok && !image.BelongsTo(f.stack) || !ok && !f.isPlanned(m.Source) {
		return fmt.Errorf("the mounted image %q is not the stack's", m.Source)
	}
	return nil
}

// checkVolume trusts the label shoal.shared, since [checkVolumeLabels] lets no operator add or move it.
func (f fence) checkVolume(m mount.Mount) error {
	switch {
	case m.Type == mount.TypeTmpfs:
		return nil
	case IsShared(volumeOptionsOf(m).Labels) && cluster.FilledFrom(m) != "": // it writes even through :ro
		return fmt.Errorf("the label %s on the shared volume %q", cluster.LabelFill, m.Source)
	case IsShared(volumeOptionsOf(m).Labels):
		// A template could follow the service's labels, which the operator sets, to any volume or device.
		if text, _ := store.Marshal(m); hasTemplate(string(text)) {
			return fmt.Errorf("a template in the shared volume %q", m.Source)
		}
		return nil
	case hasDriver(m):
		return fmt.Errorf("the driver or driver options of volume %q", m.Source)
	case m.Source == "":
		return nil
	case hasTemplate(m.Source):
		return fmt.Errorf("a template other than {{.Task.Slot}} in the volume name %q", m.Source)
	}

	if err := f.checkPrefix(m.Source); err != nil {
		return fmt.Errorf("volume: %w", err)
	}
	return cmp.Or(f.checkOtherUsers(m.Source), f.checkDataOwner(m.Source))
}

// checkDataOwner protects the data that a removed stack has left, such as shop_eu_db from the operator of shop.
func (f fence) checkDataOwner(volume string) error {
	own := cluster.StackOwner(f.stack)

	for v := range store.List[*cluster.Volume](f.snap) {
		if mayBeSameVolume(v.Name, volume) && len(v.Owners) > 0 && !slices.Contains(v.Owners, own) {
			return fmt.Errorf("volume %q holds the data of another stack or service", v.Name)
		}
	}
	return nil
}

func hasTemplate(text string) bool {
	return strings.Contains(strings.ReplaceAll(text, "{{.Task.Slot}}", "1"), "{{")
}

func hasDriver(m mount.Mount) bool {
	d := volumeOptionsOf(m).DriverConfig
	return d != nil && (len(d.Options) > 0 || cmp.Or(d.Name, "local") != "local")
}

// checkOtherUsers looks at other mounts of the volume, because a node reuses an existing volume of that name whatever
// its options are, and a privileged service may run what it finds there.
func (f fence) checkOtherUsers(volume string) error {
	for s := range store.List[*cluster.Service](f.snap) {
		inForce, _ := s.InForce()
		if err := cmp.Or(f.checkOtherUser(s, volume), f.checkOtherUser(inForce, volume)); err != nil {
			return err
		}
	}
	return nil
}

func (f fence) checkOtherUser(s *cluster.Service, volume string) error {
	for _, m := range containerOf(&s.Spec).Mounts {
		if m.Type != mount.TypeVolume || !mayBeSameVolume(m.Source, volume) || IsShared(volumeOptionsOf(m).Labels) {
			continue
		}

		if hasDriver(m) || f.owns(s.Spec.Labels) && checkHostAccess(&s.Spec) != nil {
			return fmt.Errorf("volume %q is also mounted by a service with access to its node", volume)
		}
		if _, stack := s.Subject(); stack != "" && stack != f.stack && strings.HasPrefix(m.Source, stack+"_") {
			return fmt.Errorf("volume %q belongs to another stack", volume)
		}
	}
	return nil
}

// mayBeSameVolume compares names up to their first template.
func mayBeSameVolume(a, b string) bool {
	a, openA := literalPrefix(a)
	b, openB := literalPrefix(b)
	return a == b || openA && strings.HasPrefix(b, a) || openB && strings.HasPrefix(a, b)
}

func literalPrefix(name string) (prefix string, open bool) {
	prefix, _, open = strings.Cut(name, "{{")
	return prefix, open
}
