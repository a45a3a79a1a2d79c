package stack

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/executor"
	"shoal.dev/shoal/internal/control/stack/operation"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// operationMemory is how long the record of an operation that has ended stays for its client.
	operationMemory = 10 * time.Minute
	// A kill gets killTimeout, and at most maxKills are under way. The next round repeats one that has failed.
	killTimeout = 2 * time.Second
	maxKills    = 16
	// A volume is in use until its node has removed the stopped containers, and a new leader reaches no node at first.
	// So a deletion that fails is repeated every releaseInterval, for up to releaseTimeout.
	releaseTimeout  = time.Minute
	releaseInterval = 250 * time.Millisecond
)

// Engines makes the requests of operations to the container engine of any node, with the leader's own rights.
type Engines struct {
	// KillContainer sends SIGKILL.
	KillContainer func(ctx context.Context, nodeID, containerID string) error
	// RemoveVolume deletes a volume, and succeeds if there is none.
	RemoveVolume func(ctx context.Context, nodeID, name string) error
}

// RunOperations is the leader's job that makes the steps of starts, stops, restarts and removals when their turn has
// come, until ctx is done. Each step follows from the records. Without an operation it has no timer.
func (c *Controller) RunOperations(ctx context.Context, records *store.Store, engines Engines, log *slog.Logger) {
	watcher, _ := records.Watch()
	defer watcher.Close()

	// Deleting a large volume takes long, and must not hold up other operations. deleted has the step that each
	// operation's latest deletion is for.
	var deletions sync.WaitGroup
	defer deletions.Wait()
	deleted := map[string]int{}

	for ctx.Err() == nil {
		var next time.Time // in swarm time
		var rest time.Duration
		for op := range store.List[*cluster.Operation](records.Snapshot()) {
			began := time.Now()
			turn := findOperationTurn(records.Snapshot(), op, records.Now())
			if op.IsRunning() {
				rest = max(rest+executor.RestFactor*time.Since(began), executor.MinRolloutRest)
			}

			if turn.WaitsFor == "" || turn.Failure != "" {
				if err := c.takeOperationTurn(ctx, op); err != nil && ctx.Err() == nil {
					log.Warn("failed to advance an operation", "stack", op.Stack, "error", err)
				}
			}
			killTasks(ctx, turn.LateTasks, engines)

			if step, hasBegun := deleted[op.ID]; turn.Deletion != nil && (!hasBegun || step < op.Made) {
				deleted[op.ID] = op.Made
				deletions.Go(func() { c.deleteVolume(ctx, records, engines, op, *turn.Deletion) })
			}
			if !op.IsRunning() {
				delete(deleted, op.ID)
			}

			if turn.WaitsFor == "" || turn.Failure != "" || len(turn.LateTasks) > 0 {
				turn.ChangesAt = records.Now().Add(executor.RolloutRetry)
			}
			next = order.Earliest(next, turn.ChangesAt)
		}

		var timer <-chan time.Time
		if !next.IsZero() {
			timer = time.After(min(next.Sub(records.Now()), executor.RolloutRecheck))
		}

		_ = wait.Sleep(ctx, min(rest, executor.MaxRolloutRest)) // the loop ends with ctx
		_ = watcher.Await(ctx, timer, func(e store.Event) bool {
			return rest > 0 || e.Reset || e.Kind == cluster.KindOperation
		})
	}
}

// findOperationTurn is [operation.NextTurn], also for an operation that has ended, whose record waits for its deletion.
func findOperationTurn(snap *store.Snapshot, op *cluster.Operation, now time.Time) operation.Turn {
	switch forgetAt := op.EndedAt.Add(operationMemory); {
	case op.IsRunning():
		return operation.NextTurn(snap, op, now)
	case now.Before(forgetAt):
		return operation.Turn{WaitsFor: "its client", ChangesAt: forgetAt}
	case len(operation.ListUnstarted(snap, op)) > 0: // or the stack would pass for one that was stopped on purpose
		return operation.Turn{WaitsFor: "a start", ChangesAt: now.Add(operationMemory)}
	}
	return operation.Turn{}
}

func (c *Controller) takeOperationTurn(ctx context.Context, op *cluster.Operation) error {
	return c.inOneGroup(ctx, func(ctx context.Context, d draft) error {
		if op.IsRunning() {
			return d.advanceOperation(ctx, op.ID)
		}

		if stored, exists := store.Get[*cluster.Operation](d.State(), op.ID); exists {
			d.Apply(store.Delete(stored))
		}
		return nil
	})
}

// deleteVolume makes an operation's next step, and records the outcome unless ctx ends. The next leader then repeats
// it.
func (c *Controller) deleteVolume(
	ctx context.Context,
	records *store.Store,
	engines Engines,
	op *cluster.Operation,
	step cluster.OperationStep,
) {
	failure := checkAuthor(records.Snapshot(), op)
	if failure == nil {
		failure = removeWhenReleased(ctx, engines, step, op.Timeout)
	}

	record := func(ctx context.Context, d draft) error { return d.recordDeletion(ctx, op, step, failure) }
	for ctx.Err() == nil && c.inOneGroup(ctx, record) != nil {
		_ = wait.Sleep(ctx, executor.RolloutRetry) // the loop ends with ctx
	}
}

func removeWhenReleased(ctx context.Context, engines Engines, step cluster.OperationStep, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	for giveUpAt := time.Now().Add(releaseTimeout); ; {
		err := engines.RemoveVolume(ctx, step.ID, step.Name)
		if err == nil || time.Now().After(giveUpAt) || wait.Sleep(ctx, releaseInterval) != nil {
			return err
		}
	}
}

// recordDeletion counts the step that has deleted a volume, or ends the operation with its failure. The volume's record
// goes too, so that the next task starts empty and waits for no restore.
func (d draft) recordDeletion(
	ctx context.Context,
	began *cluster.Operation,
	step cluster.OperationStep,
	failure error,
) error {
	stored, exists := store.Get[*cluster.Operation](d.State(), began.ID)
	if !exists || !stored.IsRunning() || stored.Made != began.Made {
		return nil
	}

	for v := range d.State().VolumesByName(step.Name) {
		if failure == nil && v.Home == step.ID {
			failure = d.ForgetVolume(ctx, cluster.VolumeRequest{Volume: v.ID})
		}
	}

	op := stored.Clone().(*cluster.Operation)
	if failure != nil {
		d.endOperation(op, operation.Turn{Failure: failedTo("remove volume", step.Name+" on "+step.Node,
			failure).Error()})
	} else {
		op.Made, op.MovedAt = op.Made+1, d.Now()
		d.Apply(store.PutSpec(op))
	}
	return ctx.Err() // a lost leadership must not be stored as a failure
}

func killTasks(ctx context.Context, tasks []*cluster.Task, engines Engines) {
	ctx, cancel := context.WithTimeout(ctx, killTimeout)
	defer cancel()

	var kills errgroup.Group
	kills.SetLimit(maxKills)
	for _, t := range tasks {
		kills.Go(func() error { return engines.KillContainer(ctx, t.NodeID, t.Status.ContainerStatus.ContainerID) })
	}
	_ = kills.Wait() // the task has just ended, or the next round tries again
}
