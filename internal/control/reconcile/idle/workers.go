package idle

import (
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/monitor/status"
)

// quietTime is how long a stack with a worker must have been without use and output, however short its own time is. A
// job that waits for a mail server uses no CPU, and shows itself only when it ends.
const quietTime = time.Minute

// findLastOutput returns what one of the stack's workers, which are the tasks that listen on no port, has last done.
// Its text is empty if they have done nothing since their nodes began to watch.
func (b *planBuilder) findLastOutput(s stack) (last lastUse, hasWorker bool) {
	for _, svc := range s.sleepers {
		for t := range b.snap.TasksByService(svc.ID) {
			report, at := b.reportOf(t.NodeID)
			work := report.Work[svc.ID]
			if work.QuietFor == 0 || !status.IsRunning(b.snap, t) {
				continue
			}

			hasWorker = true
			if work.Output != "" && (last.what == "" || work.QuietFor < last.idleFor) {
				last = lastUse{work.QuietFor, at, svc.Spec.Name + " " + cluster.AlertText(work.Output)}
			}
		}
	}
	return last, hasWorker
}

// findRecentUse returns the use that keeps the stack awake, and how old it must get. The stack is idle if it is older.
func (b *planBuilder) findRecentUse(s stack, after time.Duration) (use lastUse, mustRestFor time.Duration) {
	output, hasWorker := b.findLastOutput(s)
	switch {
	case output.what != "" && output.idleFor < quietTime:
		return output, quietTime
	case hasWorker:
		return b.findLastUse(s), max(after, quietTime)
	}
	return b.findLastUse(s), after
}

// hasJustBeenUsed reports whether a use that nobody knew of at the start of the settling calls the sleep off.
func (b *planBuilder) hasJustBeenUsed(s stack) bool {
	use, mustRestFor := b.findRecentUse(s, cluster.MinSleepAfter)
	return use.idleFor < mustRestFor
}
