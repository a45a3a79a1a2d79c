package policy

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/cluster/template"
	"shoal.dev/shoal/internal/lib/reach"
)

// LeftBehind is a policy that stays with the old name when a stack is renamed.
type LeftBehind struct {
	// Stack is the old name, and Volume the data that shows the rename.
	Stack, Volume string
	Policy        *cluster.PolicySpec
}

// FindLeftBehind returns the policy that a service escapes by taking over the volume of a stack that no longer runs
// with it, or nil. snap is the cluster state without the service's change.
func FindLeftBehind(snap *store.Snapshot, spec *swarm.ServiceSpec) *LeftBehind {
	stack, written := spec.Labels[cluster.LabelStack], listVolumes(spec, true)
	if len(written) == 0 || snap.Count(cluster.KindPolicy) == 0 || snap.Preview(stack) != nil {
		return nil
	}

	for v := range store.List[*cluster.Volume](snap) {
		if !slices.Contains(written, v.Name) || runsWith(snap, stack, v.Name) {
			continue
		}

		// The record has one owner until the new stack's first task is placed.
		_, owner := v.Subject()
		if p := For(snap, owner); owner != stack && escapes(p, For(snap, stack)) && !runsWith(snap, owner, v.Name) {
			return &LeftBehind{Stack: owner, Volume: v.Name, Policy: p}
		}
	}
	return nil
}

// escapes reports whether a policy has no successor, or one with a wider egress list. Both may be nil.
func escapes(old, next *cluster.PolicySpec) bool {
	if old == nil || next == nil {
		return old != nil
	}

	had, _ := reach.ParseEgress(cmp.Or(old.Egress, "any")) // validated with the policy
	has, _ := reach.ParseEgress(cmp.Or(next.Egress, "any"))
	return !had.Covers(has)
}

// runsWith reports whether a service of the stack mounts the volume, and is not stopped.
func runsWith(snap *store.Snapshot, stack, volume string) bool {
	return slices.ContainsFunc(snap.StackServices(stack), func(s *cluster.Service) bool {
		return !cluster.IsStopped(&s.Spec) && slices.Contains(listVolumes(&s.Spec, false), volume)
	})
}

func listVolumes(spec *swarm.ServiceSpec, onlyWritten bool) (names []string) {
	for _, m := range cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts {
		if m.Type == mount.TypeVolume && m.Source != "" && !(onlyWritten && m.ReadOnly) {
			names = append(names, template.FirstVolumeName(spec, m.Source))
		}
	}
	return names
}
