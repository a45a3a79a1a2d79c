package roles

import (
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// checkVolumesNotTakenOver refuses a volume that the stack has stopped using, and that a protected stack writes to.
// After a rename from shop to store, the volume is still named shop_data, and shop is still among its owners.
func (f fence) checkVolumesNotTakenOver(old, spec *swarm.ServiceSpec) error {
	for _, m := range containerOf(spec).Mounts {
		isShared := IsShared(volumeOptionsOf(m).Labels) // only an admin can have added that label
		if m.Type != mount.TypeVolume || m.Source == "" || isShared || len(listMountsOf(old, m.Source)) > 0 {
			continue
		}

		isOtherUser := func(s *cluster.Service) bool {
			return s.Spec.Name != spec.Name && len(listMountsOf(&s.Spec, m.Source)) > 0
		}
		if f.hasProtectedWriter(m.Source) && !slices.ContainsFunc(f.snap.StackServices(f.stack), isOtherUser) {
			return fmt.Errorf("volume %q, which a protected stack writes to", m.Source)
		}
	}
	return nil
}

// hasProtectedWriter reports whether another stack is protected, and writes to a volume that it does not share.
func (f fence) hasProtectedWriter(volume string) bool {
	isOwnData := func(m mount.Mount) bool { return !m.ReadOnly && !IsShared(volumeOptionsOf(m).Labels) }
	for s := range f.otherServices {
		if !slices.ContainsFunc(listMountsOf(&s.Spec, volume), isOwnData) {
			continue
		}

		stack, exists := store.Get[*cluster.Stack](f.snap, s.Spec.Labels[cluster.LabelStack])
		if exists && stack.IsProtected {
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
