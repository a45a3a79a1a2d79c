package stacks

import (
	"context"
	"log/slog"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/operation"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// operationMemory is how long the record of an operation that did not go well stays for its client.
	operationMemory = 10 * time.Minute
	// A kill gets killTimeout, and at most maxKills are under way. The next round repeats one that has failed.
	killTimeout = 2 * time.Second
	maxKills    = 16
)

// KillFunc sends SIGKILL to a container on a node.
type KillFunc func(ctx context.Context, nodeID, containerID string) error

// RunOperations is the leader's job that makes the steps of starts, stops, restarts and removals when their turn has
// come, until ctx is done. Each step follows from the records. Without an operation it has no timer.
func (c *Controller) RunOperations(ctx context.Context, records *store.Store, kill KillFunc, log *slog.Logger) {
	watcher, _ := records.Watch()
	defer watcher.Close()

	for ctx.Err() == nil {
		var next time.Time // in swarm time
		var rest time.Duration
		for op := range store.List[*cluster.Operation](records.Snapshot()) {
			began := time.Now()
			turn := lookAtOperation(records.Snapshot(), op, records.Now())
			if op.IsRunning() {
				rest = max(rest+restFactor*time.Since(began), minRolloutRest)
			}

			if turn.WaitsFor == "" || turn.Failure != "" {
				if err := c.takeOperationTurn(ctx, op); err != nil && ctx.Err() == nil {
					log.Warn("failed to advance an operation", "stack", op.Stack, "error", err)
				}
			}
			killTasks(ctx, turn.LateTasks, kill)

			if turn.WaitsFor == "" || turn.Failure != "" || len(turn.LateTasks) > 0 {
				turn.ChangesAt = records.Now().Add(rolloutRetry)
			}
			next = order.Earliest(next, turn.ChangesAt)
		}

		var timer <-chan time.Time
		if !next.IsZero() {
			timer = time.After(min(next.Sub(records.Now()), rolloutRecheck))
		}

		_ = wait.Sleep(ctx, min(rest, maxRolloutRest)) // the loop ends with ctx
		_ = watcher.Await(ctx, timer, func(e store.Event) bool {
			return rest > 0 || e.Reset || e.Kind == cluster.KindOperation
		})
	}
}

// lookAtOperation is [operation.Look], also for an operation that has ended, whose record waits for its deletion.
func lookAtOperation(snap *store.Snapshot, op *cluster.Operation, now time.Time) operation.Turn {
	switch forgetAt := op.EndedAt.Add(operationMemory); {
	case op.IsRunning():
		return operation.Look(snap, op, now)
	case now.Before(forgetAt):
		return operation.Turn{WaitsFor: "its client", ChangesAt: forgetAt}
	}
	return operation.Turn{}
}

func (c *Controller) takeOperationTurn(ctx context.Context, op *cluster.Operation) error {
	return c.inOneGroup(ctx, func(ctx context.Context, d draft) error {
		if op.IsRunning() {
			return d.advanceOperation(ctx, op.ID)
		}

		if stored, exists := store.Get[*cluster.Operation](d.snapshot(), op.ID); exists {
			d.put(func(tx *store.Tx) { tx.Write(store.Delete(stored)) })
		}
		return nil
	})
}

func killTasks(ctx context.Context, tasks []*cluster.Task, kill KillFunc) {
	ctx, cancel := context.WithTimeout(ctx, killTimeout)
	defer cancel()

	var kills errgroup.Group
	kills.SetLimit(maxKills)
	for _, t := range tasks {
		kills.Go(func() error { return kill(ctx, t.NodeID, t.Status.ContainerStatus.ContainerID) })
	}
	_ = kills.Wait() // the task has just ended, or the next round tries again
}
