package roles

import (
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// checkImages refuses to add an image that the swarm keeps for another stack, or for none. It may hold their code.
func (f fence) checkImages(old, spec *swarm.ServiceSpec) error {
	had := slices.Collect(cluster.ImageRefs(&old.TaskTemplate))
	for ref := range cluster.ImageRefs(&spec.TaskTemplate) {
		img, isKept := f.snap.ImageByRef(ref)
		if !isKept && !cluster.IsSwarmImage(ref) || isKept && img.BelongsTo(f.stack) || slices.Contains(had, ref) {
			continue
		}
		return fmt.Errorf("the image %q is not the stack's", ref)
	}

	return nil
}

// marksImageAsUsed reports whether a change of an image only clears its UnusedAt.
func marksImageAsUsed(e store.Event) bool {
	old, ok := e.Old.(*cluster.Image)
	if !ok || e.New == nil {
		return false
	}

	used := *old
	used.UnusedAt = time.Time{}
	return sameEncoding(&used, e.New)
}
