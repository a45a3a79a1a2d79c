package idle

import (
	"cmp"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/status"
	"shoal.dev/shoal/internal/volume/homes"
)

// While its backups fail, a stack wakes for them after backupRetryDelay, and stays awake for backupRetryTime at most.
// A repository that is down must not keep all stacks awake.
const (
	backupRetryDelay = time.Hour
	backupRetryTime  = 5 * time.Minute
)

// findCause returns why a stack that is settling or asleep must be awake, or "".
func (b *planBuilder) findCause(s stack) sleep.Cause {
	if cause := cmp.Or(b.findWork(s), b.findVisitor(s), b.findCaller(s)); cause != "" {
		return cause
	}

	// Without the edge no request could wake the stack.
	if s.hasRoute() && b.snap.Edge() == nil {
		return sleep.ForChange
	}

	state := s.state()
	if state.Cause == sleep.ForCommand && b.env.Now.Sub(state.WantedAt) < sleep.MaxWakeTime {
		return sleep.ForCommand // its client is still waiting
	}
	if state.Cause == sleep.ForRestore {
		return sleep.ForRestore
	}
	if b.needsBackup(s) {
		return sleep.ForBackup
	}
	return ""
}

// findVisitor returns the cause if a request or a command is waiting for one of the stack's services.
func (b *planBuilder) findVisitor(s stack) sleep.Cause {
	for _, svc := range s.sleepers {
		for _, n := range b.edgesOf(svc) {
			// A request of an earlier sleep has been answered long ago.
			report, _ := b.reportOf(n.ID)
			if traffic := report.Traffic[svc.ID]; traffic.IsAwaited && traffic.Nap == s.state().Nap {
				return sleep.ForRequest
			}
		}

		if b.hasWork(svc, func(w sleep.Work) bool { return w.IsAwaited }) {
			return sleep.ForCommand
		}
	}
	return ""
}

// findWork returns the cause if the swarm is changing the stack, or running one of its jobs or one-off commands.
func (b *planBuilder) findWork(s stack) sleep.Cause {
	if b.isRollingOut(s) || b.hasWaitingDependent(s) {
		return sleep.ForChange
	}

	for _, svc := range s.sleepers {
		isNew := svc.Sleep == nil && (s.isAny(sleep.Settling) || s.isAny(sleep.Asleep))
		if isNew || (svc.Sleep != nil && svc.Sleep.SpecVersion != svc.Version.Index) {
			return sleep.ForChange
		}
	}

	for _, svc := range b.snap.StackServices(s.name) {
		isHeld := svc.HookWait != nil && !svc.HookWait.Failed && !svc.HookWaitIsIdle()
		switch {
		case isHeld, status.IsUpdating(&svc.Service):
			return sleep.ForChange
		case slices.ContainsFunc(slices.Collect(b.snap.SideTasks(svc.ID)), isUnfinished):
			return sleep.ForCommand
		case cluster.IsJob(&svc.Spec) && slices.ContainsFunc(slices.Collect(b.snap.TasksByService(svc.ID)), isUnfinished):
			return sleep.ForJob
		}
	}
	return ""
}

func isUnfinished(t *cluster.Task) bool { return t.WantsToRun() && !t.Ended() }

func (b *planBuilder) isRollingOut(s stack) bool {
	record, exists := store.Get[*cluster.Stack](b.snap, s.name)
	return exists && record.IsRollingOut()
}

// listDumpedVolumes returns the volumes whose backups need a running task, by the stacks that use them.
func listDumpedVolumes(snap *store.Snapshot) map[string][]*cluster.Volume {
	byStack := map[string][]*cluster.Volume{}
	for v := range store.List[*cluster.Volume](snap) {
		if svc := homes.FindSleepingDumper(snap, v); svc != nil {
			byStack[stackOf(svc)] = append(byStack[stackOf(svc)], v)
		}
	}
	return byStack
}

// needsBackup reports whether a backup of the stack is due or was asked for, and needs its dump hook. Otherwise it
// asks for a plan when the next is due.
func (b *planBuilder) needsBackup(s stack) bool {
	state := s.state()
	for _, v := range b.dumped[s.name] {
		backup := v.BackupState()
		due := v.Settings.Backup.Due(backup)

		switch {
		case homes.IsLost(b.snap, v), b.snap.Swarm().IsDrill():
			continue
		case v.BackupRequests.Count > backup.Answered:
			return true
		case v.HoldsDump, s.isDormant() && !homes.HasNewData(v, &state):
			continue
		case backup.Saved.Err == "":
		case state.Is(sleep.Asleep):
			due = state.Since.Add(backupRetryDelay)
		case state.Is(sleep.BackingUp) && b.env.Now.Sub(state.Since) < backupRetryTime:
			return true
		default:
			continue
		}

		if !b.env.Now.Before(due) {
			return true
		}
		b.replanAt(due)
	}
	return false
}
