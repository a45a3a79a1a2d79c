package roles

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// checkImages refuses to add an image that the swarm keeps for another stack, or for none. It may hold their code.
func (f fence) checkImages(old, spec *swarm.ServiceSpec) error {
	had := slices.Collect(cluster.ImageRefs(&old.TaskTemplate))
	for ref := range cluster.ImageRefs(&spec.TaskTemplate) {
		if !slices.Contains(had, ref) && !f.mayRun(ref) {
			return fmt.Errorf("the image %q is not the stack's", ref)
		}
	}

	return nil
}

// mayRun reports whether a reference leads to no image that the swarm keeps for others. A node that has one also finds
// it by its digest, or by the start of that.
func (f fence) mayRun(ref string) bool {
	if img, isKept := f.snap.ImageByRef(ref); isKept || cluster.IsSwarmImage(ref) {
		return isKept && img.BelongsTo(f.stack)
	}

	digits := strings.TrimPrefix(ref[strings.LastIndex(ref, "@")+1:], "sha256:")
	for img := range store.ListPrefix[*cluster.Image](f.snap, "sha256:"+digits) {
		if !img.BelongsTo(f.stack) {
			return false
		}
	}
	return true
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
