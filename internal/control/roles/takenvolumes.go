package roles

import (
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// checkVolumesNotTakenOver refuses a volume that the stack has stopped using, and that another stack writes to.
// After a rename from shop to store, the volume is still named shop_data, and shop is still among its owners.
func (f fence) checkVolumesNotTakenOver(old, spec *swarm.ServiceSpec) error {
	for _, m := range containerOf(spec).Mounts {
		isShared := IsShared(volumeOptionsOf(m).Labels) // only an admin can have added that label
		if m.Type != mount.TypeVolume || m.Source == "" || isShared || len(listMountsOf(old, m.Source)) > 0 {
			continue
		}

		if f.hasOtherWriter(m.Source) && !f.stillMounts(m.Source, spec.Name) {
			return fmt.Errorf("volume %q, which another stack writes to", m.Source)
		}
	}
	return nil
}

// stillMounts reports whether the stack uses a volume apart from the change to one service. That includes what a deploy
// under way has removed: one that renames a service removes the old one first, and its undo brings that back.
func (f fence) stillMounts(volume, changed string) bool {
	specs := slices.Clone(f.pruned)
	if stack, exists := store.Get[*cluster.Stack](f.snap, f.stack); exists && stack.IsRollingOut() {
		specs = slices.AppendSeq(specs, stack.Specs())
	}
	for _, s := range f.snap.StackServices(f.stack) {
		if s.Spec.Name != changed {
			specs = append(specs, &s.Spec)
		}
	}
	return slices.ContainsFunc(specs, func(s *swarm.ServiceSpec) bool { return len(listMountsOf(s, volume)) > 0 })
}

// hasOtherWriter reports whether another stack writes to a volume that it does not share.
func (f fence) hasOtherWriter(volume string) bool {
	isOwnData := func(m mount.Mount) bool { return !m.ReadOnly && !IsShared(volumeOptionsOf(m).Labels) }
	for s := range f.otherServices {
		if s.Spec.Labels[cluster.LabelStack] != "" && slices.ContainsFunc(listMountsOf(&s.Spec, volume), isOwnData) {
			return true
		}
	}
	return false
}

func listMountsOf(spec *swarm.ServiceSpec, volume string) (mounts []mount.Mount) {
	for _, m := range containerOf(spec).Mounts {
		// A name that is all template, such as {{.Service.Name}}, would match every volume.
		prefix, _ := literalPrefix(m.Source)
		if m.Type == mount.TypeVolume && prefix != "" && mayBeSameVolume(m.Source, volume) {
			mounts = append(mounts, m)
		}
	}
	return mounts
}
