package roles

import (
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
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
