package control

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// A stack's removal leaves its data, which may need a key, as a database needs its password. The swarm may have the
// only copy of that key, so the stack's secrets stay too, and a new deploy finds them. Package reconcile/reap deletes
// them with the last volume. Docker's `stack rm` asks for each secret's removal, just as `secret rm` does, and gets it.

// KeptFor returns the value of [cluster.LabelKept] with which a secret outlasts its stack, or "". specs are those of
// the stack's services, as far as they are still known.
func KeptFor(snap *store.Snapshot, s *cluster.Secret, specs []swarm.ServiceSpec) string {
	stack := s.Spec.Labels[cluster.LabelStack]
	_, isGenerated := snap.VariablesForDeploy(stack).Secrets[s.Spec.Name]
	isUntracked := func(spec swarm.ServiceSpec) bool { return hasUntrackedData(snap, &spec) }

	switch {
	case stack == "", s.Spec.Driver != nil, snap.Preview(stack) != nil:
		return ""
	case isGenerated && s.VersionNumber() == 1: // the stack's variables have its only value
		return ""
	case s.Spec.Labels[cluster.LabelKept] == cluster.KeptForOtherData, slices.ContainsFunc(specs, isUntracked):
		return cluster.KeptForOtherData
	case homes.StackHoldsData(snap, stack):
		return cluster.KeptForVolumes
	}
	return ""
}

// hasUntrackedData reports whether a service writes to a volume or a host's folder that has no record, so that the
// swarm will not learn when that data is deleted.
func hasUntrackedData(snap *store.Snapshot, spec *swarm.ServiceSpec) bool {
	c := spec.TaskTemplate.ContainerSpec
	if c == nil {
		return false
	}

	hasAnchor := slices.ContainsFunc(c.Mounts, func(m mount.Mount) bool { return cluster.IsAnchor(m.Source) })
	return slices.ContainsFunc(c.Mounts, func(m mount.Mount) bool {
		switch {
		case !cluster.HoldsData(m), strings.HasSuffix(m.Source, ".sock"):
			return false
		case m.Type == mount.TypeBind:
			return !hasAnchor
		case strings.Contains(m.Source, "{{"): // each slot has a volume
			return !homes.StackHoldsData(snap, spec.Labels[cluster.LabelStack])
		}
		return !slices.ContainsFunc(slices.Collect(snap.VolumesByName(m.Source)), homes.HoldsData)
	})
}
