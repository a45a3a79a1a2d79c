package homes

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
)

// allowOverlap is the way out that messages name.
const allowOverlap = "label " + cluster.LabelOverlap + "=true"

// Contested returns the volumes that keep two tasks of one slot from running at once: those to which both would
// write, on the node to which both are bound.
func Contested(snap *store.Snapshot, svc *cluster.Service, a, b *cluster.Task) []string {
	if adopted := slices.Concat(adoptedNames(a, b), adoptedNames(b, a)); len(adopted) > 0 {
		return adopted
	}
	if !HasVolumes(&a.Spec) || !HasVolumes(&b.Spec) || cluster.AllowsOverlap(&svc.Spec) || !staysWithData(snap, svc) {
		return nil
	}

	others := writtenNames(b)
	return slices.DeleteFunc(writtenNames(a), func(name string) bool { return !slices.Contains(others, name) })
}

// AdoptsData reports whether a task's node may have to turn anonymous volumes of old, the slot's previous task, into
// slot volumes.
func AdoptsData(t, old *cluster.Task) bool {
	beginsToKeep := t.KeepsData && !old.KeepsData
	return beginsToKeep || len(adoptedNames(t, old)) > 0
}

// adoptedNames returns the slot volumes of a replica whose data another of its slot may have without naming them.
func adoptedNames(t, other *cluster.Task) (names []string) {
	if t.IsSide() || other.IsSide() || t.Slot != other.Slot {
		return nil
	}

	for name, m := range Mounts(t) {
		if cluster.IsSlotVolume(t.ServiceName, m) && !slices.Contains(Names(other), name) {
			names = append(names, name)
		}
	}
	return names
}

// ContestsHook reports whether a replica and a step must not run at once: they are or may get on one node, and are
// [Contested] there.
func ContestsHook(snap *store.Snapshot, svc *cluster.Service, replica, step *cluster.Task) bool {
	mayMeet := replica.NodeID == step.NodeID || replica.NodeID == "" || step.NodeID == ""
	return mayMeet && !replica.IsSide() && len(Contested(snap, svc, replica, step)) > 0
}

// staysWithData reports whether a slot's next task comes to the volumes of its last. A global one has no other node.
func staysWithData(snap *store.Snapshot, svc *cluster.Service) bool {
	sw := cmp.Or(snap.Swarm(), &cluster.Swarm{})
	if svc.Spec.Mode.Global != nil {
		return svc.DataPolicy(sw) != cluster.DataAny
	}
	return svc.FollowsData(sw)
}

// writtenNames returns the sorted names of the task's [Mounts] that are not read-only.
func writtenNames(t *cluster.Task) []string {
	return selectNames(t, func(m mount.Mount) bool { return !m.ReadOnly })
}

// writableMounts returns the mounts through which a task may write to storage that outlasts it.
func writableMounts(spec *swarm.TaskSpec) []mount.Mount {
	mounts := slices.Clone(cmp.Or(spec.ContainerSpec, &swarm.ContainerSpec{}).Mounts)
	return slices.DeleteFunc(mounts, func(m mount.Mount) bool {
		return m.ReadOnly || m.Type == mount.TypeTmpfs || m.Type == mount.TypeImage
	})
}

func startsFirst(c *swarm.UpdateConfig) bool {
	return c != nil && c.Order == swarm.UpdateOrderStartFirst
}

// RelocationStopsFirst reports whether a rebalance stops the task before it starts the next. Storage that nodes share
// cannot be told from their own, so every writable mount counts, unless the user has written start-first.
func RelocationStopsFirst(snap *store.Snapshot, svc *cluster.Service, t *cluster.Task) bool {
	c := svc.Spec.UpdateConfig
	if startsFirst(c) {
		return len(Contested(snap, svc, t, t)) > 0
	}

	return c != nil && c.Order == swarm.UpdateOrderStopFirst || len(writableMounts(&t.Spec)) > 0
}

// DescribeRebalance says what the service's storage means for a rebalance, or returns "".
func DescribeRebalance(snap *store.Snapshot, svc *cluster.Service) string {
	t := NextTask(svc, 1)
	mounts := writableMounts(&t.Spec)
	switch {
	case Follows(snap, t):
		return fmt.Sprintf("its tasks stay with their data (%s): see shoal volume move", strings.Join(Names(t), ", "))
	case len(mounts) > 0 && RelocationStopsFirst(snap, svc, t):
		return "each task stops before its replacement starts, because both would write to " + mounts[0].Target
	}

	return ""
}

// Risk is something that a service does to its data which its user may not expect.
type Risk struct {
	Text, Remedy string
	// Command is safe to run, and either ends the risk or shows more of it.
	Command string
}

func (r Risk) String() string { return r.Text + "; " + r.Remedy }

// OrderRisks returns what start-first means for the service's data: it is not obeyed, or it makes two writers.
func OrderRisks(snap *store.Snapshot, svc *cluster.Service) []Risk {
	if !startsFirst(svc.Spec.UpdateConfig) && !startsFirst(svc.Spec.RollbackConfig) || cluster.AllowsOverlap(&svc.Spec) {
		return nil
	}

	stopFirst := "shoal service update --update-order stop-first --rollback-order stop-first " + svc.Spec.Name
	t := NextTask(svc, 1)
	if names := Contested(snap, svc, t, t); len(names) > 0 {
		return []Risk{{
			Text: fmt.Sprintf("%s is updated stop-first, not start-first, because two tasks would write to %s",
				svc.Spec.Name, NameVolumes(names)),
			Remedy:  "for files such as uploads, but never a database, allow that with " + allowOverlap,
			Command: stopFirst,
		}}
	}

	shared := listSharedSources(&t.Spec)
	if len(shared) == 0 {
		return nil
	}

	return []Risk{{
		Text: fmt.Sprintf("with start-first, two tasks of %s may write to %s at once, which destroys a database",
			svc.Spec.Name, strings.Join(shared, ", ")),
		Remedy:  "use stop-first, or see 'shoal docs rolling-updates'",
		Command: stopFirst,
	}}
}

// listSharedSources returns the writable mounts that two tasks of a slot have in common if they run on one node.
func listSharedSources(spec *swarm.TaskSpec) (shared []string) {
	for _, m := range writableMounts(spec) {
		isOwn := m.Source == "" || strings.Contains(m.Source, ".Task.ID") || strings.Contains(m.Source, ".Task.Name")
		if !isOwn && !strings.HasSuffix(m.Source, ".sock") && !slices.Contains(shared, m.Source) {
			shared = append(shared, m.Source)
		}
	}
	return shared
}

// OverlapRisks reports that [cluster.LabelOverlap] lets the old and the new task of an update write to the same files.
// The label also makes a routed service start-first, and lets a hook run beside its replica.
func OverlapRisks(svc *cluster.Service) []Risk {
	hasHooks := len(cluster.HooksOf(&svc.Spec.TaskTemplate, cluster.LabelPreStart)) > 0
	overlaps := hasHooks || cluster.UpdateOrderOf(&svc.Spec) == swarm.UpdateOrderStartFirst ||
		cluster.RollbackOrderOf(&svc.Spec) == swarm.UpdateOrderStartFirst

	shared := listSharedSources(&svc.Spec.TaskTemplate)
	if !cluster.AllowsOverlap(&svc.Spec) || !overlaps || len(shared) == 0 {
		return nil
	}

	return []Risk{{
		Text: fmt.Sprintf("with %s, two tasks of %s write to %s at once during an update, "+
			"which suits uploads but destroys a database", cluster.LabelOverlap, svc.Spec.Name, strings.Join(shared, ", ")),
		Remedy: "to only let failed releases go back, use " + cluster.LabelCompatible + "=true instead",
	}}
}

// NameVolumes returns "volume a" or "volumes a, b".
func NameVolumes(names []string) string {
	return text.Plural(len(names), "volume") + " " + strings.Join(names, ", ")
}
