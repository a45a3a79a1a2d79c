package consensus

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/store"
)

// Propose implements [store.Proposer]. It waits until this manager's store has applied the entry or ctx expires
// (after 30 s by default). After [store.ErrNotLeader] the entry is in no log; after any other error it may be.
// Concurrent calls are batched on disk and on the network.
func (c *Consensus) Propose(ctx context.Context, entry []byte) (*store.Result, error) {
	if err := ctx.Err(); err != nil {
		return nil, context.Cause(ctx)
	}

	ctx, cancel, timeout := withDeadline(ctx)
	defer cancel()

	f := c.raft.Apply(entry, timeout)
	if err := c.waitFuture(ctx, f); err != nil {
		switch {
		case isNotLeader(err):
			return nil, store.ErrNotLeader
		case errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrAbortedByRestore):
			return nil, once.ErrUnknownOutcome
		case errors.Is(err, raft.ErrRaftShutdown):
			return nil, fmt.Errorf("this manager is stopping: %w", once.ErrUnknownOutcome)
		case errors.Is(err, raft.ErrEnqueueTimeout):
			return nil, fmt.Errorf("the change could not be written in time: %w", context.DeadlineExceeded)
		case ctx.Err() != nil:
			return nil, fmt.Errorf(
				"the change was written here and not confirmed by a majority of the managers in time: %w", err)
		}

		return nil, fmt.Errorf("writing to the swarm's log: %w", err)
	}

	r, ok := f.Response().(*store.Result)
	if !ok {
		return nil, fmt.Errorf("applying the change returned an unexpected %T", f.Response())
	}

	return r, nil
}

// isNotLeader reports whether Raft rejected a request, without acting on it, because it cannot act as leader.
func isNotLeader(err error) bool {
	return errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipTransferInProgress)
}

// withDeadline adds the default deadline to ctx if it has none, and also returns the time remaining.
func withDeadline(ctx context.Context) (context.Context, context.CancelFunc, time.Duration) {
	if d, ok := ctx.Deadline(); ok {
		return ctx, func() {}, max(time.Until(d), time.Millisecond)
	}

	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	return ctx, cancel, operationTimeout
}

// waitFuture waits for a Raft future, or until ctx is done or Raft has shut down. Futures resolve when leadership is
// lost, but those still queued at shutdown never do.
func (c *Consensus) waitFuture(ctx context.Context, f raft.Future) error {
	if !c.inflight.begin() {
		return raft.ErrRaftShutdown
	}

	done := make(chan error, 1)
	go func() {
		defer c.inflight.end()

		done <- f.Error()
	}()

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-c.closed:
		return raft.ErrRaftShutdown
	}
}
