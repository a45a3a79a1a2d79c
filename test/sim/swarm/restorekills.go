package swarm

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// CheckKillsInARestore cuts the power of the leader or of the database's node at each step of `stack restore`, for a
// running stack and for a deleted one. The command must succeed, at the latest when it is repeated.
func (s Simulation) CheckKillsInARestore(t *testing.T) {
	const history = `app three-managers hook uploads backups checkpoints
		shoal deploy
		back up
		wait 15s # until the cluster state is saved too
		remember
		edit code deletes-rows
		shoal deploy
		%s
		strike restore during %s %s
		? shoal stack restore --yes --at=$BACKUP shop
		repeat if failed
		expect remembered
		expect restored
		shoal status shop`

	for step := range listRestoreSteps(stackName) {
		for _, victim := range []string{"leader 40s", "$DATA_NODE 40s", "$DATA_NODE 1s"} {
			for _, before := range []string{"", "shoal compose down --volumes --yes"} {
				if before != "" && step == "stopping" { // it has nothing to stop
					continue
				}

				t.Run(fmt.Sprintf("%s/%s/deleted=%v", step, victim, before != ""), func(t *testing.T) {
					s.check(t, parseHistory(fmt.Sprintf(history, before, step, victim)))
				})
			}
		}
	}
}

// stateCheck reports whether the cluster state has reached some point.
type stateCheck func(*store.Snapshot) bool

// listRestoreSteps returns the steps of a stack's first restore.
func listRestoreSteps(name string) map[string]stateCheck {
	isInPhase := func(phase cluster.SwapPhase) stateCheck {
		return func(snap *store.Snapshot) bool {
			stack, ok := store.Get[*cluster.Stack](snap, name)
			return ok && stack.ActiveRestore() != nil && stack.ActiveRestore().Phase == phase
		}
	}

	return map[string]stateCheck{
		"fetching":   isInPhase(cluster.PhaseFetching),
		"fetched":    hasVolume(name, func(v *cluster.Volume) bool { return v.HomeReport().Done == cluster.StepLast }),
		"stopping":   isInPhase(cluster.PhaseStopping),
		"swapping":   isInPhase(cluster.PhaseSwapping),
		"installing": isInPhase(cluster.PhaseInstalling),
		"installed":  hasVolume(name, func(v *cluster.Volume) bool { return v.HomeReport().Epoch > 1 }),
		"starting":   isInPhase(cluster.PhaseStarting),
	}
}

// hasVolume returns a check of the stack's volume "data".
func hasVolume(stack string, matches func(*cluster.Volume) bool) stateCheck {
	return func(snap *store.Snapshot) bool {
		return slices.ContainsFunc(slices.Collect(snap.VolumesByName(stack+"_data")), matches)
	}
}

// strikeAt cuts a host's power for a while, as soon as the cluster state has reached a step. wait returns once the host
// is back.
func (w *world) strikeAt(isAtStep stateCheck, victim *host, outage time.Duration) (wait func()) {
	w.mu.Lock()
	defer w.mu.Unlock()

	isBack := make(chan struct{})
	w.onCommit = func(snap *store.Snapshot) {
		if !isAtStep(snap) {
			return
		}

		w.onCommit = nil
		go func() {
			defer close(isBack)
			w.tracef("%s loses its power", victim.name)
			w.downFor(outage, true, victim)
		}()
	}

	return func() {
		select {
		case <-isBack:
		case <-time.After(outage + time.Minute):
			w.failf("the step was never reached")
		}
	}
}
