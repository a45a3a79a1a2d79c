package roles

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/privilege"
)

// CheckConfined returns why a service is admin-only, or nil if the operators of its stack may change it.
func CheckConfined(snap *store.Snapshot, spec *swarm.ServiceSpec) error {
	return fence{snap: snap, stack: spec.Labels[cluster.LabelStack]}.checkConfined(spec)
}

// ListPrivileges describes the settings that make a service admin-only whatever else the swarm has. For a host path
// that was granted, that depends on the policy.
func ListPrivileges(spec *swarm.ServiceSpec) (texts []string) {
	for _, p := range privilege.OfService(spec) {
		if p.Kind != privilege.VolumeDriver && !isAmong(p, cluster.HostPathsOf(&spec.TaskTemplate)) {
			texts = append(texts, p.Text)
		}
	}
	return texts
}

// checkConfined returns an error if code in the service's containers could reach the host, or what another stack has
// not shared.
func (f fence) checkConfined(spec *swarm.ServiceSpec) error {
	if err := cmp.Or(f.checkHostAccess(spec), f.checkNotJoined(spec)); err != nil {
		return err
	}

	c := containerOf(spec)
	for _, m := range c.Mounts {
		if err := f.checkMount(m); err != nil {
			return err
		}
	}

	return cmp.Or(f.checkNetworks(spec), f.checkFiles(c))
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

// checkHostAccess returns an error for a privilege, and for a setting that is not known to be harmless.
func (f fence) checkHostAccess(spec *swarm.ServiceSpec) error {
	if err := f.checkUnprivileged(privilege.OfService(spec)); err != nil {
		return err
	}

	c := containerOf(spec)
	if slices.Contains(c.Secrets, nil) || slices.Contains(c.Configs, nil) || slices.Contains(c.Ulimits, nil) {
		return fmt.Errorf("an empty reference in service %q", spec.Name)
	}
	return checkFields(spec)
}

func (f fence) checkUnprivileged(privileges []privilege.Privilege) error {
	for _, p := range privileges {
		switch {
		case p.Kind == privilege.VolumeDriver: // an admin can share such a volume, so checkVolume decides
		case p.Kind == privilege.HostMount && isAmong(p, policy.HostPaths(policy.For(f.snap, f.stack))):
		case p.Kind == privilege.HostMount:
			return errors.New(p.Text + f.adviseOnBind(*p.Mount, privileges))
		default:
			return errors.New(p.Text)
		}
	}
	return nil
}

func containerOf(spec *swarm.ServiceSpec) *swarm.ContainerSpec {
	return cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
}

func volumeOptionsOf(m mount.Mount) *mount.VolumeOptions {
	return cmp.Or(m.VolumeOptions, &mount.VolumeOptions{})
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
	if m.Type == mount.TypeBind {
		return nil // checkHostAccess has judged it
	}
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
	driver, hasDriver := privilege.OfMount(m)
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
	case hasDriver:
		return errors.New(driver.Text)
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

// CheckFolder returns a PermissionDenied error unless p may read and replace the files in a volume of a stack. That
// takes the right to mount it, and to change each service that does.
func (p Person) CheckFolder(snap *store.Snapshot, stack, volume string) error {
	if err := p.Check(Deploy, stack); err != nil || p.May(Administer, "") {
		return err
	}

	f := fence{snap: snap, stack: stack}
	err := f.checkVolume(mount.Mount{Type: mount.TypeVolume, Source: volume})
	if err == nil && len(f.listOtherWriters(volume)) > 0 && !f.stillMounts(volume, "") {
		err = errTakenOver(volume)
	}
	if err != nil {
		return denied("the files in volume %s need an admin: %s", volume, err)
	}

	for _, s := range snap.StackServices(stack) {
		if slices.ContainsFunc(containerOf(&s.Spec).Mounts, func(m mount.Mount) bool { return m.Source == volume }) {
			if err := p.CheckDataChange(snap, &s.Spec, volume); err != nil {
				return err
			}
		}
	}
	return nil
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

		if _, hasDriver := privilege.OfMount(m); hasDriver || f.reachesNode(&s.Spec) {
			return fmt.Errorf("volume %q is also mounted by a service with access to its node", volume)
		}
		if _, stack := s.Subject(); stack != "" && stack != f.stack && strings.HasPrefix(m.Source, stack+"_") {
			return fmt.Errorf("volume %q belongs to another stack", volume)
		}
	}
	return nil
}

// reachesNode reports whether a service is the stack's, and has access to its node by itself or through a sidecar.
func (f fence) reachesNode(spec *swarm.ServiceSpec) bool {
	return f.owns(spec.Labels) && (f.checkHostAccess(spec) != nil || f.checkNotJoined(spec) != nil)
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
