package roles

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/volume/homes"
)

// firstOpenPort keeps SSH from operators, and ports 80 and 443, with which they could get any name's certificate.
const firstOpenPort = 1024

// swarmPorts lists the default ports of the API, the managers, the tunnels and the console, also beside Docker.
var swarmPorts = []uint32{2375, 2376, 2377, 2378, 4789, 7946, 7947, cluster.DefaultConsolePort}

// checkAdditions checks what spec takes from the swarm, such as ports and names. What old has may stay, so an admin
// allows something by deploying it once.
func (f fence) checkAdditions(old, spec *swarm.ServiceSpec) error {
	was, c := containerOf(old), containerOf(spec)
	if stack, ok := c.Labels[cluster.LabelStack]; ok && stack != f.stack { // its logs would appear there
		return fmt.Errorf("the container label %s=%q", cluster.LabelStack, stack)
	}

	return cmp.Or(
		checkLabels(old.Labels, spec.Labels),
		checkLabels(was.Labels, c.Labels),
		checkLogDriver(old.TaskTemplate.LogDriver, spec.TaskTemplate.LogDriver),
		checkVolumeLabels(was.Mounts, c.Mounts),
		checkVolumeLabelsKept(was.Mounts, c.Mounts),
		f.checkVolumesNotTakenOver(old, spec),
		f.checkBackupsFollowed(old, spec),
		f.checkFreezeKept(old, spec),
		f.checkImages(old, spec),
		f.checkPorts(old, spec),
		f.checkAliases(old, spec),
		f.checkRoutes(old, spec),
	)
}

func checkLogDriver(old, d *swarm.Driver) error {
	if d == nil || slices.Contains(allowedLogDrivers, d.Name) || sameEncoding(old, d) {
		return nil
	}
	return fmt.Errorf("the log driver %q, which is not one of %s", d.Name, strings.Join(allowedLogDrivers, ", "))
}

func checkVolumeLabels(old, mounts []mount.Mount) error {
	for _, m := range mounts {
		same := func(o mount.Mount) bool { return sameEncoding(o, m) }
		if err := checkUnreserved(volumeOptionsOf(m).Labels); err != nil && !slices.ContainsFunc(old, same) {
			return fmt.Errorf("volume %q: %w", m.Source, err)
		}
	}
	return nil
}

// checkVolumeLabelsKept refuses to drop an admin's labels from a volume that stays. A file from before they were added
// would otherwise end its backups.
func checkVolumeLabelsKept(old, mounts []mount.Mount) error {
	for _, m := range mounts {
		if err := checkLabels(labelsOfVolume(old, m.Source), labelsOfVolume(mounts, m.Source)); err != nil {
			return fmt.Errorf("volume %q: %w", m.Source, err)
		}
	}
	return nil
}

func labelsOfVolume(mounts []mount.Mount, name string) map[string]string {
	labels := map[string]string{}
	for _, m := range mounts {
		if m.Source == name {
			maps.Copy(labels, volumeOptionsOf(m).Labels)
		}
	}
	return labels
}

// checkBackupsFollowed refuses to let tasks run away from a volume that is backed up. Its home would go on saving data
// that nothing writes to.
func (f fence) checkBackupsFollowed(old, spec *swarm.ServiceSpec) error {
	if !f.leavesData(spec) {
		return nil
	}

	var allowed []string
	if f.leavesData(old) {
		allowed = f.backedUpVolumes(old)
	}

	for _, name := range f.backedUpVolumes(spec) {
		if !slices.Contains(allowed, name) {
			return fmt.Errorf("volume %q, which is backed up, in a service that is global or has %s=%s",
				name, cluster.LabelData, cluster.DataAny)
		}
	}

	return nil
}

// checkFreezeKept refuses to lower the freeze limit of a volume that is backed up. Its backups could begin to fail.
func (f fence) checkFreezeKept(old, spec *swarm.ServiceSpec) error {
	before, after := freezeLabels(old), freezeLabels(spec)
	for _, name := range sortedKeys(after) {
		if slices.Equal(before[name], after[name]) || !slices.Contains(f.backedUpVolumes(spec), name) {
			continue
		}

		least := shortestFreeze(before[name])
		for v := range store.List[*cluster.Volume](f.snap) {
			if v.Name == name && v.Settings.Backup.Place != "" {
				least = max(least, v.Settings.FreezeLimit())
			}
		}

		if shortestFreeze(after[name]) < least {
			return fmt.Errorf("a %s below %s for volume %q, which is backed up", cluster.LabelFreeze, least, name)
		}
	}

	return nil
}

// freezeLabels returns, for each volume of the spec, the values of the freeze labels on its mounts.
func freezeLabels(spec *swarm.ServiceSpec) map[string][]string {
	svc := &cluster.Service{}
	svc.Spec = *spec

	values := map[string][]string{}
	for name, m := range homes.Mounts(homes.NextTask(svc, 1)) {
		list := values[name]
		if value := cluster.SettingLabels(m)[cluster.LabelFreeze]; value != "" {
			list = append(list, value)
		}
		values[name] = list
	}
	return values
}

// shortestFreeze returns the lowest limit among the values of freeze labels, or the default if there is none.
func shortestFreeze(values []string) time.Duration {
	var limits []time.Duration
	for _, value := range values {
		var settings cluster.VolumeSettings
		_ = settings.Apply(map[string]string{cluster.LabelFreeze: value}) // the service's write validates it
		limits = append(limits, settings.FreezeLimit())
	}

	if len(limits) == 0 {
		return cluster.VolumeSettings{}.FreezeLimit()
	}
	return slices.Min(limits)
}

// leavesData reports whether the spec's mode or labels keep its tasks from following their data.
func (f fence) leavesData(spec *swarm.ServiceSpec) bool {
	svc := &cluster.Service{DefaultData: cluster.DataFollow}
	svc.Spec = *spec
	return !svc.FollowsData(f.snap.Swarm())
}

// backedUpVolumes returns the names of the spec's volumes that have a backup place, by a label or in their records.
func (f fence) backedUpVolumes(spec *swarm.ServiceSpec) (names []string) {
	svc := &cluster.Service{}
	svc.Spec = *spec
	for name, m := range homes.Mounts(homes.NextTask(svc, 1)) {
		var settings cluster.VolumeSettings
		if settings.Apply(cluster.SettingLabels(m)) == nil && settings.Backup.Place != "" {
			names = append(names, name)
		}
	}

	for v := range store.List[*cluster.Volume](f.snap) {
		if v.Settings.Backup.Place != "" && homes.MountsVolume(svc, v) {
			names = append(names, v.Name)
		}
	}

	return names
}

func (f fence) checkPorts(old, spec *swarm.ServiceSpec) error {
	for _, p := range cluster.PortsOf(spec) {
		same := func(o swarm.PortConfig) bool { return o.PublishedPort == p.PublishedPort && o.Protocol == p.Protocol }
		if p.PublishedPort == 0 || slices.ContainsFunc(cluster.PortsOf(old), same) {
			continue
		}

		if p.PublishedPort < firstOpenPort || IsSwarmPort(f.snap, p.PublishedPort) {
			return fmt.Errorf("port %d, which is below %d or the swarm's own", p.PublishedPort, firstOpenPort)
		}
		if policy.IsOthers(f.snap, f.stack, func(s *cluster.PolicySpec) bool { return s.ListsPort(p.PublishedPort) }) {
			return fmt.Errorf("port %d, which a policy gives to other stacks", p.PublishedPort)
		}
		for other := range f.otherServices {
			if slices.ContainsFunc(cluster.PortsOf(&other.Spec), same) {
				return fmt.Errorf("port %d, which another stack publishes", p.PublishedPort)
			}
		}
	}
	return nil
}

// IsSwarmPort reports whether the swarm itself uses a port, or does so by default.
func IsSwarmPort(snap *store.Snapshot, port uint32) bool {
	for n := range store.List[*cluster.Node](snap) {
		listens := n.ManagerStatus != nil && strings.HasSuffix(n.ManagerStatus.Addr, fmt.Sprint(":", port))
		if listens || uint32(n.Encryption.Port) == port {
			return true
		}
	}
	return slices.Contains(swarmPorts, port) || snap.Swarm().DataPathPort == port
}

// checkAliases refuses new DNS names that could take requests from the other stacks on a network.
func (f fence) checkAliases(old, spec *swarm.ServiceSpec) error {
	for _, a := range spec.TaskTemplate.Networks {
		n, _ := store.Get[*cluster.Network](f.snap, a.Target) // checkConfined found it
		taken := f.namesOfNeighbors(n.ID)
		if len(taken) == 0 && f.owns(n.Spec.Labels) {
			continue
		}

		for _, name := range namesOn(spec, n.ID) {
			// A dot marks a name outside the swarm, or a template.
			if (taken[name] || strings.ContainsAny(name, ".{")) && !slices.Contains(namesOn(old, n.ID), name) {
				return fmt.Errorf("the name %q on network %s, where other stacks may look it up", name, n.Spec.Name)
			}
		}
	}
	return nil
}

// namesOfNeighbors returns the names that other stacks' services on a network resolve, on any of their networks.
func (f fence) namesOfNeighbors(networkID string) map[string]bool {
	reached := map[string]bool{}
	for other := range f.otherServices {
		// A preview must not keep its parent from deploying a service that was tried there first.
		isOwnPreview := f.snap.ParentOr(other.Spec.Labels[cluster.LabelStack]) == f.stack
		if !isOwnPreview && cluster.UsesNetwork(&other.Spec.TaskTemplate, networkID) {
			for _, a := range other.Spec.TaskTemplate.Networks {
				reached[a.Target] = true
			}
		}
	}

	names := map[string]bool{}
	for other := range f.otherServices {
		for id := range reached {
			for _, name := range namesOn(&other.Spec, id) {
				names[name] = true
			}
		}
	}

	return names
}

// namesOn returns a service's DNS names on a network, in lower case.
func namesOn(spec *swarm.ServiceSpec, networkID string) (names []string) {
	for _, a := range spec.TaskTemplate.Networks {
		for _, name := range append([]string{spec.Name, containerOf(spec).Hostname}, a.Aliases...) {
			if a.Target == networkID && name != "" {
				names = append(names, strings.ToLower(name))
			}
		}
	}
	return names
}
