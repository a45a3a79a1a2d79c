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

// Propose implements [store.Proposer]. It waits until the entry is applied to this manager's store, for as long as ctx allows (30 s where ctx has
// no deadline). store.ErrNotLeader means that the entry is in nobody's log; with any other error it may be. Concurrent
// calls share writes to the disk and to the other managers.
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

// isNotLeader says whether raft refused before it did anything.
func isNotLeader(err error) bool {
	return errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipTransferInProgress)
}

// withDeadline gives ctx a deadline where it has none, and says how long it is until then.
func withDeadline(ctx context.Context) (context.Context, context.CancelFunc, time.Duration) {
	if d, ok := ctx.Deadline(); ok {
		return ctx, func() {}, max(time.Until(d), time.Millisecond)
	}
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	return ctx, cancel, operationTimeout
}

// waitFuture waits for a future of raft's, which knows no contexts. They end with leadership, and with raft those do not that raft
// had not begun.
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

// readBatcher lets concurrent calls of ReadIndex share one round of messages.
type readBatcher struct {
	mu      sync.Mutex
	next    *readRound // not started; whoever comes joins it
	running bool
	// term is the last term whose start this manager's store is known to have reached as leader. Only the running round uses it.
	term uint64
}

type readRound struct {
	done  chan struct{}
	index uint64
	err   error
}

// ReadIndex returns a store version: a store that has it has every write that was acknowledged, by any manager, before the call. Wait for it with
// store.WaitIndex, on this manager or another. Only the leader answers, others return store.ErrNotLeader.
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

// runReadRounds runs rounds while anybody waits.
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

// confirmReadIndex is one round. Writes of this term that were acknowledged are in this store, because Propose answers after that; a barrier
// brings in those of earlier terms. Raft's own commit index would not do: it counts entries that no store sees.
func (c *Consensus) confirmReadIndex() (uint64, error) {
	term := c.raft.CurrentTerm()
	if c.reads.term != term || c.hasNonvoter() {
		// With a member that has no vote, raft's VerifyLeader counts that one's answer towards the majority.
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
		// A leader that has no majority stops leading within a heartbeat time-out, which is an answer, too. There is none at all from
		// a member that is removed while it is asked: raft forgets the question. Without that member the next one is answered.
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

// readError: a read that failed changed nothing, so lost leadership is the same as none.
func readError(err error) error {
	if isNotLeader(err) || errors.Is(err, raft.ErrLeadershipLost) {
		return store.ErrNotLeader
	}
	return fmt.Errorf("asking the other managers whether this one still leads: %w", err)
}
