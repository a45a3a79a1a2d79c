package volume

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/volume/homes"
)

const (
	// stepTimeout limits each step in which tasks are stopped, beyond what the step is expected to take.
	stepTimeout = 10 * time.Minute
	// restartWait is how long a move waits for the tasks of the service's previous move to run again.
	restartWait = 2 * time.Minute
)

// errNotNeeded ends a move whose reason has gone. It does not count as a failure.
var errNotNeeded = errors.New("the move is no longer needed")

// move is a move in progress, with all the volumes that share its ID.
type move struct {
	cluster.VolumeMove
	volumes []*cluster.Volume
}

func (m *move) includes(v *cluster.Volume) bool { return v.Moving != nil && v.Moving.ID == m.ID }

// advanceMoves takes every move to its next step, or ends it.
func (b *planBuilder) advanceMoves(needs []need) {
	byID := map[string][]*cluster.Volume{}
	for _, v := range b.volumes {
		if v.Moving != nil {
			byID[v.Moving.ID] = append(byID[v.Moving.ID], v)
		}
	}

	if len(byID) == 0 {
		return
	}

	interrupted := b.interruptedServices()
	readyToSwap := map[string][]*move{} // by stack
	for _, id := range slices.Sorted(maps.Keys(byID)) {
		m := &move{*byID[id][0].Moving, byID[id]}
		if b.recordTargetsFiles(m) {
			continue
		}

		switch err := b.checkMove(m, needs); {
		case err != nil:
			b.abortMove(m, err)
		case m.Step == cluster.StepCopying:
			caughtUp := m.isDone(cluster.StepCopying, cluster.StepLast)
			waits := b.waitsForRollout(m) || b.waitsForStep(m) || b.waitsForStack(m) || b.waitsForCheckpoints(m)
			if caughtUp && !waits && (m.takeTurn(interrupted) || b.stopsNoTask(m)) {
				b.setStep(m, cluster.StepStopping)
			}
		case !b.haveTasksStopped(m):
		case m.Step == cluster.StepStopping:
			b.setStep(m, cluster.StepLast)
		case !m.isDone(cluster.StepLast) || !b.hasLeaseExpired(m):
		case m.Stack != "":
			readyToSwap[m.Stack] = append(readyToSwap[m.Stack], m)
		default:
			b.addGroup(fmt.Sprintf("volume %s has moved to node %s", m.volumes[0].Name, m.To), b.commitChanges(m)...)
		}
	}

	for _, stack := range slices.Sorted(maps.Keys(readyToSwap)) {
		b.commitRestore(stack, readyToSwap[stack])
	}
}

// isDone reports whether the target has reported one of the steps for every volume, in this very attempt.
func (m *move) isDone(steps ...cluster.MoveStep) bool {
	return !slices.ContainsFunc(m.volumes, func(v *cluster.Volume) bool {
		r := v.Reports[m.To]
		return r.Move != m.ID || !slices.Contains(steps, r.Done)
	})
}

// checkMove returns why a move has to end, or nil.
func (b *planBuilder) checkMove(m *move, needs []need) error {
	if err := cmp.Or(b.checkRestore(m), b.checkObstacles(m)); err != nil {
		return err
	}

	target, member := b.node(m.To)
	if !member {
		return fmt.Errorf("%s has left the swarm", homes.Hostname(b.snap, m.To))
	}

	// Once the tasks have stopped, finishing is as quick as turning back.
	needed := slices.ContainsFunc(needs, func(n need) bool { return m.includes(n.volume) })
	if m.Source == cluster.SourceHome && m.Step == cluster.StepCopying && !m.Requested && !needed {
		return errNotNeeded
	}

	for _, v := range m.volumes {
		if err := cmp.Or(b.checkVolume(m, v, target), b.checkCarriedCheckpoints(v)); err != nil {
			return err
		}
	}

	if limit := b.stepLimit(m); m.Step != cluster.StepCopying && b.hasPassed(m.Since.Add(limit)) {
		return fmt.Errorf("the phase %q took more than %s", m.Step, limit.Round(time.Second))
	}

	return nil
}

// checkVolume returns why one volume of a move cannot go on, or nil.
func (b *planBuilder) checkVolume(m *move, v *cluster.Volume, target *cluster.Node) error {
	for _, node := range []string{v.Home, m.To} {
		if r := v.Reports[node]; r.Move == m.ID && r.MoveErr != "" {
			return fmt.Errorf("%s: %s", homes.Hostname(b.snap, node), r.MoveErr)
		}
	}

	g := b.homes.GroupOf(v)
	switch {
	case m.Source == cluster.SourceHome:
		if err := b.checkPlannedMove(m, g, target); err != nil {
			return err
		}
	case m.Source == cluster.SourceCopy && !homes.IsLost(b.snap, v):
		return fmt.Errorf("%s is back, with all its data", homes.Hostname(b.snap, v.Home))
	case m.Source == cluster.SourceCopy && !m.Requested && v.Settings.RecoverAfter == 0:
		return errNotNeeded
	}

	return g.Only(m.includes).CheckVacancy(target)
}

// checkPlannedMove repeats the checks with which a move began, so that no task stops for a node that cannot run it.
func (b *planBuilder) checkPlannedMove(m *move, g *homes.Group, target *cluster.Node) error {
	if !homes.IsUpFor(b.snap, g.Home(), g.Volumes[0].ID) {
		return fmt.Errorf("%s is down", homes.Hostname(b.snap, g.Home()))
	}
	if err := g.CheckSource(); err != nil || m.Step != cluster.StepCopying {
		return err
	}

	for _, v := range g.Volumes {
		if !m.includes(v) {
			return fmt.Errorf("its tasks have begun to use volume %s too", v.Name)
		}
	}

	if err := g.CheckTarget(target); err != nil {
		return err
	}
	if !target.IsStopped() && !slices.Contains(placement.NodesFor(b.snap, g.Tasks, b.env.Now), target) {
		return fmt.Errorf("%s cannot run the tasks that use it: see shoal service explain %s",
			target.Description.Hostname, g.Tasks[0].ServiceName)
	}

	return nil
}

// stepLimit returns how long stopping the tasks, or the last pass, may take.
func (b *planBuilder) stepLimit(m *move) time.Duration {
	var expected time.Duration
	for _, v := range m.volumes {
		expected = max(expected, 2*v.Reports[m.To].Pause)
	}
	for _, t := range b.tasksAtHome(m) {
		expected = max(expected, 2*reconcile.LongestStop(t)) // a proxy stops first, and then its backend
	}
	return stepTimeout + expected
}

// tasksAtHome returns the home's tasks, past and present, that mount one of the volumes.
func (b *planBuilder) tasksAtHome(m *move) []*cluster.Task {
	var tasks []*cluster.Task
	for _, v := range m.volumes {
		for _, t := range homes.TasksWith(b.snap, v.Home, v.Name) {
			if !slices.Contains(tasks, t) {
				tasks = append(tasks, t)
			}
		}
	}
	return tasks
}

// waitsForStep reports whether a pre_start step uses the volumes. It would not run again after the move.
func (b *planBuilder) waitsForStep(m *move) bool {
	return m.Source == cluster.SourceHome &&
		slices.ContainsFunc(b.tasksAtHome(m), func(t *cluster.Task) bool { return t.IsHook() && homes.IsLive(t) })
}

// stopsNoTask reports whether no task at the home uses the volumes. Such a move need not wait for its turn: the task
// whose absence holds it up may be waiting for this very move.
func (b *planBuilder) stopsNoTask(m *move) bool {
	return !slices.ContainsFunc(b.tasksAtHome(m), homes.IsLive)
}

// haveTasksStopped reports whether the home has confirmed the end of every task or, if it is down, will be told to
// end them. No timeout stands in for that.
func (b *planBuilder) haveTasksStopped(m *move) bool {
	if homes.IsUpFor(b.snap, m.volumes[0].Home, m.volumes[0].ID) {
		return !slices.ContainsFunc(b.tasksAtHome(m), (*cluster.Task).OccupiesNode)
	}
	return b.stopsNoTask(m)
}

// leaseWait returns how long leases must have been refused before a lost home counts as frozen. The margin covers clocks
// that run at different rates, and the freezing itself.
func leaseWait(v *cluster.Volume) time.Duration { return v.LongestLease() + v.LongestLease()/6 }

// hasLeaseExpired reports whether a home that is down can no longer hold a lease on the volumes.
func (b *planBuilder) hasLeaseExpired(m *move) bool {
	var wait time.Duration
	for _, v := range m.volumes {
		if v.Lease != "" {
			wait = max(wait, leaseWait(v))
		}
	}
	if wait == 0 || homes.IsUpFor(b.snap, m.volumes[0].Home, m.volumes[0].ID) {
		return true
	}

	leases, ok := b.env.Observed.(reconcile.LeaseObserver)
	return ok && b.hasPassed(b.env.Now.Add(wait-leases.RefusedFor(m.ID)))
}

// editAll returns the changes that apply f to each volume of the move.
func (b *planBuilder) editAll(m *move, f func(*cluster.Volume)) []store.Change {
	var changes []store.Change
	for _, v := range m.volumes {
		changes = append(changes, b.edit(v.ID, func(v *cluster.Volume) {
			v.Moving.Since = b.env.Now
			f(v)
		}))
	}
	return changes
}

func (b *planBuilder) setStep(m *move, step cluster.MoveStep) {
	changes := b.editAll(m, func(v *cluster.Volume) { v.Moving.Step = step })
	b.addGroup(fmt.Sprintf("the move of volume %s is at step %s", m.volumes[0].Name, step), changes...)
}

// abortMove leaves the volumes at home, where their tasks may run again.
func (b *planBuilder) abortMove(m *move, cause error) {
	changes := b.editAll(m, func(v *cluster.Volume) {
		if cause != errNotNeeded {
			v.LastMove = v.Moving
			v.LastMove.Err = cause.Error()
		}
		v.Moving = nil
	})
	b.addGroup(fmt.Sprintf("the move of volume %s ends: %v", m.volumes[0].Name, cause), changes...)
}

// commitChanges returns the changes that make the target the home. Marking the old tasks in the same group makes it
// conflict with a plan that takes them back because their node has returned.
func (b *planBuilder) commitChanges(m *move) []store.Change {
	isUnasked := !m.Requested && m.Source == cluster.SourceCopy
	changes := b.editAll(m, func(v *cluster.Volume) {
		_, isStartCopy := v.FindStartCopy(m.Checkpoint)
		v.Former = append(v.Former, cluster.FormerHome{
			Node:       v.Home,
			Epoch:      v.Epoch,
			HandedOver: m.Source == cluster.SourceHome,
			StoppedAt:  m.Since,
			Lost:       !homes.IsUpFor(b.snap, v.Home, v.ID) || isUnasked,

			IsUnvisited: isStartCopy,
			SetAside:    b.describeSetAside(m, v),
		})
		if i := slices.Index(v.CopyOn, m.To); i >= 0 {
			v.CopyOn[i] = v.Home // it has most of the data already
		}

		if v.Settings.Backup.Place != "" {
			v.FormerBackup = v.BackupState()
		}

		v.OutdatedBackup = v.OutdatedBackupAfterMove()

		b.noteEarlierData(v)
		b.handOverCheckpoints(v)
		v.Home = m.To
		v.Epoch++
		b.noteSwap(v)
		v.LastMove, v.Moving = v.Moving, nil
		v.LostAt = time.Time{}
		b.resetLease(v)
	})

	for _, t := range b.tasksAtHome(m) {
		if t.Data == "" || !t.Ended() {
			changes = append(changes, markTask(t, cluster.DataSuperseded))
		}
	}

	return changes
}

// noteEarlierData records which migrations the data has seen that a restore or a recovery gives a volume.
func (b *planBuilder) noteEarlierData(v *cluster.Volume) {
	switch v.Moving.Source {
	case cluster.SourceBackup:
		v.NoteRestore(v.Moving.Backup.Mark, b.env.Now)
	case cluster.SourceAside:
		v.NoteRestore(v.Moving.AsideMark, b.env.Now)
	case cluster.SourceCopy:
		if replica := (cluster.DataMark{At: v.Reports[v.Moving.To].CopiedAt}); replica.Lacks(b.snap.DataMarkOf(v)) {
			v.NoteRestore(replica, b.env.Now)
		}
	}
}
