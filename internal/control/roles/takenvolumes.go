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

		if len(f.listOtherWriters(m.Source)) > 0 && !f.stillMounts(m.Source, spec.Name) {
			return errTakenOver(m.Source)
		}
	}
	return nil
}

func errTakenOver(volume string) error {
	return fmt.Errorf("volume %q, which another stack writes to", volume)
}

// checkNotTakenOverSinceStop refuses a volume that another stack has begun to write to while all of this stack's users
// of it were stopped. old is the service that gets spec, or nil. It counts in place of its new record, so that no
// change makes the stop look recent.
func (f fence) checkNotTakenOverSinceStop(old *cluster.Service, spec *swarm.ServiceSpec) error {
	if spec == nil {
		return nil
	}

	for _, m := range containerOf(spec).Mounts {
		if m.Type != mount.TypeVolume || m.Source == "" || IsShared(volumeOptionsOf(m).Labels) {
			continue
		}

		var users []*cluster.Service
		for _, s := range f.snap.StackServices(f.stack) {
			if s.Spec.Name == spec.Name {
				s = old
			}
			if s != nil && len(listMountsOf(&s.Spec, m.Source)) > 0 {
				users = append(users, s)
			}
		}

		for _, writer := range f.listOtherWriters(m.Source) {
			hasShared := func(s *cluster.Service) bool { return !s.WasStoppedBefore(writer) }
			if len(users) > 0 && !slices.ContainsFunc(users, hasShared) {
				return errTakenOver(m.Source)
			}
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

	// Their records are gone, so nothing shows that they were stopped only after the other stack came.
	specs = slices.DeleteFunc(specs, cluster.IsStopped)
	for _, s := range f.snap.StackServices(f.stack) {
		if s.Spec.Name != changed {
			specs = append(specs, &s.Spec)
		}
	}
	return slices.ContainsFunc(specs, func(s *swarm.ServiceSpec) bool { return len(listMountsOf(s, volume)) > 0 })
}

// listOtherWriters returns the services of other stacks that write to a volume, and do not share it.
func (f fence) listOtherWriters(volume string) (writers []*cluster.Service) {
	isOwnData := func(m mount.Mount) bool { return !m.ReadOnly && !IsShared(volumeOptionsOf(m).Labels) }
	for s := range f.otherServices {
		if s.Spec.Labels[cluster.LabelStack] != "" && slices.ContainsFunc(listMountsOf(&s.Spec, volume), isOwnData) {
			writers = append(writers, s)
		}
	}
	return writers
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
