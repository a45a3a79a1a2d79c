package placement

import (
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// A Compose file writes a cluster as several services of one image, such as a primary and its replica. They prefer
// different nodes, so that one failure does not take them all.

// sameImageWeight makes one task of such a service count for more than all other tasks of a node.
const sameImageWeight = 1 << 32

// countSameImage returns the task counts of the stack's other replicated services that have the task's image.
func (set *nodeSet) countSameImage(t *cluster.Task, now time.Time) (counts []*serviceCounts) {
	stack := t.Labels[cluster.LabelStack]
	if stack == "" || !cluster.IsComposeMode(t.Labels) || t.Spec.ContainerSpec == nil {
		return nil
	}

	for _, s := range set.snap.StackServices(stack) {
		isOther := s.ID != t.ServiceID && s.Spec.Mode.Replicated != nil
		if isOther && isSameProgram(cluster.ImageOf(&s.Spec), t.Spec.ContainerSpec.Image) {
			counts = append(counts, set.countTasks(s.ID, now))
		}
	}
	return counts
}

// isSameProgram reports whether two images have one tag or one digest. Services pin a tag at different times, and each
// names the result of a common build after itself.
func isSameProgram(a, b string) bool {
	tagA, digestA, _ := strings.Cut(a, "@")
	tagB, digestB, _ := strings.Cut(b, "@")
	return tagA == tagB || (digestA != "" && digestA == digestB)
}

// loadScore ranks the nodes that are equal in the service's own tasks; lower is better.
func (pl *placer) loadScore(cand *candidate) int64 {
	return int64(pl.sameImageTasks(cand))*sameImageWeight + int64(cand.liveTasks)
}

func (pl *placer) sameImageTasks(cand *candidate) (tasks int) {
	for _, c := range pl.sameImage {
		tasks += c.active[cand.ID] + c.leaving[cand.ID]
	}
	return tasks
}
