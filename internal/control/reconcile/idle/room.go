package idle

import (
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/sleep"
)

// findLackOfRoom returns why a stack that is awake could not wake again, or "". A stack needs what it frees, so it can
// wake if the node keeps its headroom while the stack runs. mayLeave reports whether another stack will sleep too, and
// so make room. Without that, no stack on a full node would ever be the first to fall asleep.
func (b *planBuilder) findLackOfRoom(s stack, mayLeave func(stack) bool) string {
	own := b.sumUsedMemory(s)
	for _, id := range slices.Sorted(maps.Keys(own)) {
		// The margin is for what the daemon and the other programs grow during the sleep.
		report, _ := b.reportOf(id)
		headroom := headroomOf(report)
		lack := headroom + headroom/4 - report.FreeMemory
		if report.TotalMemory == 0 || lack <= 0 {
			continue
		}

		// If the largest stack could not wake, it stays and makes no room for the others.
		sum, largest := own[id], own[id]
		for _, other := range b.stacks {
			if used := b.sumUsedMemory(other)[id]; other.name != s.name && used > 0 && mayLeave(other) {
				sum, largest = sum+used, max(largest, used)
			}
		}
		if n, exists := b.snap.Node(id); exists && sum-largest < lack {
			return "node " + n.Description.Hostname + " has too little free memory to wake it again"
		}
	}
	return ""
}

// sumUsedMemory returns what the stack's running tasks use, by node.
func (b *planBuilder) sumUsedMemory(s stack) map[string]int64 {
	sums := map[string]int64{}
	for _, svc := range s.sleepers {
		for t := range b.snap.TasksByService(svc.ID) {
			if report, _ := b.reportOf(t.NodeID); t.Status.State == swarm.TaskStateRunning {
				sums[t.NodeID] += report.Work[svc.ID].Memory
			}
		}
	}
	return sums
}

// isAboutToSleep reports whether only a lack of room can keep the stack awake.
func (b *planBuilder) isAboutToSleep(s stack) bool {
	if s.isAny(sleep.Settling) || s.isAny(sleep.Asleep) {
		return true
	}

	use, mustRestFor := b.findRecentUse(s, s.sleepAfter())
	return use.idleFor >= mustRestFor && b.findPresentObstacle(s) == ""
}
