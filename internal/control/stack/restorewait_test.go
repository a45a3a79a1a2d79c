package stack_test

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

// The volume planner waits only for the tasks that mount a volume. Any other task could still write through the
// database once that is back, so the rollout must wait for it.
func TestRestoreWaitsForATaskWithoutAVolume(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		wantPhase := func(want cluster.SwapPhase) {
			r.Helper()
			stack, _ := store.Get[*cluster.Stack](r.Store.Snapshot(), "s")
			if got := stack.Rollout.Restore.Phase; got != want {
				r.Fatalf("got the phase %q, want %q", got, want)
			}
		}

		db, web := r.task("s_db"), r.task("s_web")
		r.goBack(r.Context(), shoalapi.StackRestore{})

		// From here on the nodes do nothing by themselves.
		plantest.Change(r.Swarm, r.volumeNamed("s_data").ID, func(v *cluster.Volume) {
			fetched := cluster.VolumeReport{Epoch: v.Epoch, Move: v.Moving.ID, Done: cluster.StepLast}
			v.Reports = map[string]cluster.VolumeReport{v.Home: fetched}
		})
		r.lead()
		r.Plan(service.Planner{})

		r.Report(db.ID, swarm.TaskStatus{State: swarm.TaskStateShutdown})
		r.lead()
		wantPhase(cluster.PhaseStopping)

		r.Report(web.ID, swarm.TaskStatus{State: swarm.TaskStateShutdown})
		r.lead()
		wantPhase(cluster.PhaseSwapping)
	})
}
