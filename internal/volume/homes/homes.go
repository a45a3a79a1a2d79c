// Package homes works out, from a snapshot, where the data of named volumes is and what follows for tasks. The
// planners and package control share it, so that they cannot disagree. It is pure and writes nothing.
//
// A volume's home is the node that has its data. A slot is bound to the volumes that its last task ran with. A [Map]
// holds these bindings, [Map.Resolve] applies the rule for a new task, and a [Group] holds volumes that move as one.
package homes

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/cluster/template"
)

// Mounts returns, by volume name, the task's mounts whose data lies on its node and outlasts it.
func Mounts(t *cluster.Task) iter.Seq2[string, mount.Mount] {
	return func(yield func(string, mount.Mount) bool) {
		if t.Spec.ContainerSpec == nil {
			return
		}

		for _, m := range t.Spec.ContainerSpec.Mounts {
			if !isLocalVolume(m) {
				continue
			}
			if name, ok := template.SlotName(t, m.Source); ok && name != "" && !yield(name, m) {
				return
			}
		}
	}
}

func isLocalVolume(m mount.Mount) bool {
	return m.Type == mount.TypeVolume && m.Source != "" && HasLocalDriver(m)
}

// HasLocalDriver reports whether a mount's volume would be made on its node's own disk.
func HasLocalDriver(m mount.Mount) bool {
	if m.VolumeOptions == nil || m.VolumeOptions.DriverConfig == nil {
		return true
	}

	driver := m.VolumeOptions.DriverConfig
	onlyQuota := len(driver.Options) == 1 && driver.Options["size"] != ""
	return cmp.Or(driver.Name, "local") == "local" && (len(driver.Options) == 0 || onlyQuota)
}

// HasVolumes reports, without expanding templates, whether a task with this spec may have [Mounts].
func HasVolumes(spec *swarm.TaskSpec) bool {
	return spec.ContainerSpec != nil && slices.ContainsFunc(spec.ContainerSpec.Mounts, isLocalVolume)
}

// Names returns the sorted names of the task's [Mounts].
func Names(t *cluster.Task) []string { return selectNames(t, func(mount.Mount) bool { return true }) }

// selectNames is like [Names] for the mounts that match.
func selectNames(t *cluster.Task, matches func(mount.Mount) bool) (names []string) {
	for name, m := range Mounts(t) {
		if matches(m) {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// Follows reports whether the task has volumes and goes where their data is.
func Follows(snap *store.Snapshot, t *cluster.Task) bool {
	if !HasVolumes(&t.Spec) {
		return false
	}

	svc, ok := store.Get[*cluster.Service](snap, t.ServiceID)
	return ok && svc.FollowsData(snap.Swarm()) && len(Names(t)) > 0
}

// NextTask returns what a new task in the service's slot would require of a node.
func NextTask(svc *cluster.Service, slot int) *cluster.Task {
	t := &cluster.Task{
		ServiceName: svc.Spec.Name,
		HostPorts:   cluster.HostPorts(svc.Spec.EndpointSpec),
		Access:      cluster.AccessOf(svc),
	}
	t.ServiceID, t.Slot = svc.ID, slot
	t.Labels = svc.Spec.Labels
	t.Spec = svc.Spec.TaskTemplate
	return t
}

// TasksWith returns a node's tasks, past and present, that mount the named volume.
func TasksWith(snap *store.Snapshot, nodeID, name string) []*cluster.Task {
	var tasks []*cluster.Task
	for t := range snap.TasksByNode(nodeID) {
		if slices.Contains(Names(t), name) {
			tasks = append(tasks, t)
		}
	}
	return tasks
}

// IsLive reports whether the task is on a node and meant to run there.
func IsLive(t *cluster.Task) bool { return t.OccupiesNode() && t.WantsToRun() }

// IsUp reports whether the node is a member and not down.
func IsUp(snap *store.Snapshot, nodeID string) bool {
	n, ok := store.Get[*cluster.Node](snap, nodeID)
	return ok && n.Status.State != swarm.NodeStateDown
}

// IsLost reports whether the home cannot provide the volume's data.
func IsLost(snap *store.Snapshot, v *cluster.Volume) bool {
	return !IsUpFor(snap, v.Home, v.ID) || v.HomeReport().Missing
}

// IsProtected reports whether the data may exist although its home lacks it, so that only a user may give it up.
func IsProtected(v *cluster.Volume) bool {
	return v.Settings.Copies > 0 || len(v.CopyOn) > 0 || v.Settings.Backup.Place != "" || awaitsRestore(v) ||
		v.HomeReport().Vanished
}

// HoldsData reports whether tasks have a reason to come to the volume's home.
func HoldsData(v *cluster.Volume) bool {
	r := v.HomeReport()
	return !r.External && (!r.Missing || IsProtected(v))
}

// StackHoldsData reports whether any of a stack's volumes [HoldsData].
func StackHoldsData(snap *store.Snapshot, stack string) bool {
	for v := range store.List[*cluster.Volume](snap) {
		if slices.Contains(v.Owners, cluster.StackOwner(stack)) && HoldsData(v) {
			return true
		}
	}
	return false
}

// Hostname returns the name of a present or recently removed node, or else its ID.
func Hostname(snap *store.Snapshot, nodeID string) string {
	if n, ok := store.Get[*cluster.Node](snap, nodeID); ok {
		return cmp.Or(n.Description.Hostname, nodeID)
	}
	if c, ok := store.Get[*cluster.Claim](snap, cluster.ClaimRemoved(nodeID)); ok {
		return cmp.Or(c.OwnerName, nodeID)
	}
	return nodeID
}

// Suits reports whether the node meets the service's constraints, and has its GPUs and one of its platforms.
func Suits(n *cluster.Node, svc *cluster.Service) bool {
	if len(n.MissingGPUs(cluster.GPUsOf(&svc.Spec.TaskTemplate))) > 0 {
		return false
	}

	p := svc.Spec.TaskTemplate.Placement
	if p == nil {
		return true
	}

	for _, expr := range p.Constraints {
		if c, err := cluster.ParseConstraint(expr); err != nil || !c.Match(n) {
			return false
		}
	}

	return cluster.SupportsPlatform(p.Platforms, n.Description.Platform)
}

// mustLeave reports whether the node is up, but a drain or the service's placement rules it out.
func mustLeave(snap *store.Snapshot, svc *cluster.Service, nodeID string) bool {
	n, ok := store.Get[*cluster.Node](snap, nodeID)
	if !ok || n.Status.State == swarm.NodeStateDown {
		return false
	}

	return n.Spec.Availability == swarm.NodeAvailabilityDrain || !Suits(n, svc)
}

// LeavingNames returns the volumes that a live task of the service has to take to another node.
func LeavingNames(snap *store.Snapshot, svc *cluster.Service, t *cluster.Task) []string {
	if !IsLive(t) || !Follows(snap, t) || !mustLeave(snap, svc, t.NodeID) {
		return nil
	}

	needed := Names(NextTask(svc, t.Slot))
	return slices.DeleteFunc(Names(t), func(name string) bool {
		v, isRecorded := snap.VolumeAt(t.NodeID, name)
		return !slices.Contains(needed, name) || (isRecorded && leavesBehind(snap, svc, v))
	})
}

// StaysForCopy reports whether a task that has to leave its node should run on until its data has been copied.
func StaysForCopy(snap *store.Snapshot, svc *cluster.Service, t *cluster.Task) bool {
	if t.Status.State != swarm.TaskStateRunning {
		return false
	}

	return slices.ContainsFunc(LeavingNames(snap, svc, t), func(name string) bool {
		v, recorded := snap.VolumeAt(t.NodeID, name)
		return !recorded || HoldsData(v) && v.Stuck == "" && !v.Closed()
	})
}

// StopsForMove reports whether the task has to stop because a move of one of its volumes is about to complete. A
// recovery stops only tasks that lack their data: it ends if the home returns with it.
func StopsForMove(snap *store.Snapshot, t *cluster.Task) bool {
	return Follows(snap, t) && slices.ContainsFunc(Names(t), func(name string) bool {
		v, ok := snap.VolumeAt(t.NodeID, name)
		return ok && v.Closed() && (v.Moving.Source != cluster.SourceCopy || v.HomeReport().Missing)
	})
}

// Uses returns the next task of each slot that is bound to the volume, if its service still mounts and follows it.
func Uses(snap *store.Snapshot, v *cluster.Volume) []*cluster.Task {
	var tasks []*cluster.Task
	for _, u := range v.Users {
		svc, ok := snap.ServiceByName(u.Service)
		if !ok || !svc.FollowsData(snap.Swarm()) || leavesBehind(snap, svc, v) {
			continue
		}

		if t := nextTaskWith(svc, u.Slot, v.Name); t != nil {
			tasks = append(tasks, t)
		}
	}

	return tasks
}

// nextTaskWith returns the slot's next task if that mounts the named volume, or nil. A held service needs the volumes
// of both its templates.
func nextTaskWith(svc *cluster.Service, slot int, name string) *cluster.Task {
	if t := NextTask(svc, slot); slices.Contains(Names(t), name) {
		return t
	}

	inForce, _ := svc.InForce()
	if t := NextTask(inForce, slot); inForce != svc && slices.Contains(Names(t), name) {
		return t
	}
	return nil
}

// DescribeStay completes a sentence about a service that begins to follow its volumes.
func DescribeStay(snap *store.Snapshot, svc *cluster.Service) string {
	if failover := DescribeFailover(snap, svc); failover != "" {
		return failover
	}

	names := Names(NextTask(svc, 1))
	if slices.ContainsFunc(names, cluster.IsAnchor) {
		return "uses a folder of its node, so it stays there, and waits if that node is down or drained; " +
			"if one node has the data already, name it in deploy.placement.constraints"
	}

	return fmt.Sprintf("stays with its data (%s), and waits if that node is down", strings.Join(names, ", "))
}
