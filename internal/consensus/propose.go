package consensus

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"shoal.dev/shoal/internal/once"
	"shoal.dev/shoal/internal/store"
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
		return nil, fmt.Errorf("the swarm's log gave a %T for a change", f.Response())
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

// readBatcher lets concurrent ReadIndex calls share one round trip to the followers.
type readBatcher struct {
	mu      sync.Mutex
	next    *readRound // not yet started; new callers join it
	running bool
	// term is the last term in which this manager completed a barrier as leader. Only the running round uses it.
	term uint64
}

type readRound struct {
	done  chan struct{}
	index uint64
	err   error
}

// ReadIndex returns an index that covers every write acknowledged by any manager before the call. For a linearizable
// read, pass it to [store.Store.WaitIndex] on any manager. Followers return [store.ErrNotLeader].
func (c *Consensus) ReadIndex(ctx context.Context) (uint64, error) {
	r := &c.reads
	r.mu.Lock()
	if r.next == nil {
		r.next = &readRound{done: make(chan struct{})}
	}

	round := r.next
	if !r.running {
		r.running = true
		go c.runReadRounds()
	}
	r.mu.Unlock()

	select {
	case <-round.done:
		return round.index, round.err
	case <-ctx.Done():
		return 0, fmt.Errorf("asking the other managers whether this one still leads: %w", context.Cause(ctx))
	}
}

// runReadRounds runs rounds until no caller is waiting.
func (c *Consensus) runReadRounds() {
	r := &c.reads
	for {
		r.mu.Lock()
		round := r.next
		r.next = nil
		if round == nil {
			r.running = false
			r.mu.Unlock()
			return
		}
		r.mu.Unlock()

		round.index, round.err = c.confirmReadIndex()
		close(round.done)
	}
}

// confirmReadIndex confirms leadership and returns the store's index. That covers this term's acknowledged writes,
// because Propose returns only after applying them; a barrier covers those of earlier terms. Raft's commit index
// would not work, as it counts entries that no store sees.
func (c *Consensus) confirmReadIndex() (uint64, error) {
	term := c.raft.CurrentTerm()
	if c.reads.term != term || c.hasNonvoter() {
		// VerifyLeader is no use while there is a nonvoter: it would count that member toward the quorum.
		if err := c.waitFuture(context.Background(), c.raft.Barrier(operationTimeout)); err != nil {
			return 0, readError(err)
		}
		if c.raft.CurrentTerm() != term {
			return 0, store.ErrNotLeader
		}

		c.reads.term = term
		return c.cfg.Store.Index(), nil
	}

	index := c.cfg.Store.Index()
	for {
		// A leader without a quorum steps down within a heartbeat timeout, which resolves the future. But Raft drops
		// the request if a member is removed while it is pending, so time out and retry without that member.
		ctx, cancel := context.WithTimeout(context.Background(), 2*c.cfg.Tuning.Heartbeat)
		err := c.waitFuture(ctx, c.raft.VerifyLeader())
		cancel()
		switch {
		case err == nil:
			return index, nil
		case !errors.Is(err, context.DeadlineExceeded):
			return 0, readError(err)
		}
	}
}

func (c *Consensus) hasNonvoter() bool {
	for _, s := range c.raft.GetConfiguration().Configuration().Servers {
		if s.Suffrage != raft.Voter {
			return true
		}
	}
	return false
}

// readError translates the error of a read. Reads change nothing, so lost leadership is simply ErrNotLeader.
func readError(err error) error {
	if isNotLeader(err) || errors.Is(err, raft.ErrLeadershipLost) {
		return store.ErrNotLeader
	}
	return fmt.Errorf("asking the other managers whether this one still leads: %w", err)
}
