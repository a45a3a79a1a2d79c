package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/hashicorp/raft"

	"shoal.dev/shoal/internal/cluster/store"
)

// catchUpPollInterval is how often a member's progress is polled. Heartbeats update it every 0.1 to 0.2 s.
const catchUpPollInterval = 20 * time.Millisecond

// rollbackTimeout limits the removal of a new member that failed to catch up.
const rollbackTimeout = 5 * time.Second

// Server is a member of the group.
type Server struct {
	ID, Addr string
	// Voter is false while a new member catches up.
	Voter bool
}

// Servers returns the members known to this manager. There are none before Bootstrap or the first contact from a
// leader.
func (c *Consensus) Servers() ([]Server, error) {
	f := c.raft.GetConfiguration()
	if err := f.Error(); err != nil {
		return nil, fmt.Errorf("reading the members: %w", err)
	}

	var out []Server
	for _, s := range f.Configuration().Servers {
		out = append(out, Server{string(s.ID), string(s.Address), s.Suffrage == raft.Voter})
	}

	return out, nil
}

func isSoleVoter(s []Server, id string) bool { return len(s) == 1 && s[0].ID == id && s[0].Voter }

// Reachable reports whether the member responded within the last two heartbeat timeouts. Only the leader contacts
// members, so a follower reports true only for itself.
func (c *Consensus) Reachable(id string) bool {
	if id == c.cfg.NodeID {
		return true
	}

	last, ok := c.transport.lastContact(raft.ServerID(id))
	return ok && c.IsLeader() && time.Since(last.at) < 2*c.cfg.Tuning.Heartbeat
}

// WaitForContact waits until [Consensus.Reachable] is reliable on a new leader: all members have responded, or
// two heartbeat timeouts have passed since the election.
func (c *Consensus) WaitForContact() {
	for c.IsLeader() {
		began := c.leadership.since.Load()
		servers, err := c.Servers()
		timedOut := began != nil && time.Since(*began) >= 2*c.cfg.Tuning.Heartbeat
		unreachable := func(s Server) bool { return !c.Reachable(s.ID) }
		if err != nil || timedOut || !slices.ContainsFunc(servers, unreachable) {
			return
		}

		time.Sleep(catchUpPollInterval)
	}
}

// AddVoter adds a manager, or updates the address of an existing one. A new member gets its vote only after it has
// caught up, so an unreachable one never counts toward the quorum.
//
// If it has not caught up when ctx expires (after 30 s by default), it is removed again.
// [errdefs.ErrFailedPrecondition] guarantees that it was not added. Followers return [store.ErrNotLeader].
func (c *Consensus) AddVoter(ctx context.Context, id, addr string) error {
	ctx, timeout, servers, release, err := c.lockMembership(ctx)
	if err != nil {
		return err
	}
	defer release()

	known := false
	for _, s := range servers {
		switch {
		case s.ID == id && s.Addr == addr && s.Voter:
			return nil
		case s.ID == id:
			known = true
		case s.Addr == addr:
			return errdefs.ErrFailedPrecondition.WithMessage(
				fmt.Sprintf("the address %s belongs to manager %s: remove that one first", addr, s.ID))
		}
	}

	sid, saddr := raft.ServerID(id), raft.ServerAddress(addr)

	// Only responses from now on count as progress.
	c.transport.forgetContact(sid)
	if !known {
		if err := c.waitFuture(ctx, c.raft.AddNonvoter(sid, saddr, 0, timeout)); err != nil {
			return memberError("adding", id, err)
		}
	}

	if err := c.waitCaughtUp(ctx, sid); err != nil {
		err = fmt.Errorf("manager %s at %s was not added: it did not get the swarm's log from this one in time: %w",
			id, addr, err)
		if known {
			return err
		}
		if rollbackErr := c.rollBackAdd(sid); rollbackErr != nil {
			return errors.Join(err, rollbackErr)
		}

		return errdefs.ErrFailedPrecondition.WithMessage(err.Error())
	}

	if err := c.waitFuture(ctx, c.raft.AddVoter(sid, saddr, 0, timeout)); err != nil {
		return memberError("adding", id, err)
	}

	return nil
}

// rollBackAdd removes a new member that failed to catch up. It has no vote, so the quorum is unaffected.
func (c *Consensus) rollBackAdd(id raft.ServerID) error {
	ctx, cancel := context.WithTimeout(context.Background(), rollbackTimeout) // the caller's context has expired
	defer cancel()

	if err := c.waitFuture(ctx, c.raft.RemoveServer(id, 0, rollbackTimeout)); err != nil {
		return fmt.Errorf("removing it again: %w", err)
	}

	c.transport.forgetContact(id)
	return nil
}

// waitCaughtUp waits until the member's log reaches the leader's current last index.
func (c *Consensus) waitCaughtUp(ctx context.Context, id raft.ServerID) error {
	target := c.raft.LastIndex()
	t := time.NewTicker(catchUpPollInterval)
	defer t.Stop()

	for {
		if last, ok := c.transport.lastContact(id); ok && last.lastLog >= target {
			return nil
		}

		select {
		case <-t.C:
		case <-ctx.Done():
			if last, ok := c.transport.lastContact(id); ok {
				return fmt.Errorf("it has %d of %d entries: %w", last.lastLog, target, context.Cause(ctx))
			}

			return fmt.Errorf("it does not answer: %w", context.Cause(ctx))
		}

		if !c.IsLeader() {
			return store.ErrNotLeader
		}
	}
}

// Remove removes a manager from the group, if it is a member. It refuses if the remaining voters would lack a
// reachable quorum. A leader that removes itself steps down once the removal commits; transfer leadership first to
// avoid an election. Followers return [store.ErrNotLeader].
func (c *Consensus) Remove(ctx context.Context, id string) error {
	ctx, timeout, servers, release, err := c.lockMembership(ctx)
	if err != nil {
		return err
	}
	defer release()

	c.WaitForContact()
	var member, voter bool
	remaining, reachable := 0, 0
	for _, s := range servers {
		if s.ID == id {
			member, voter = true, s.Voter
			continue
		}

		if s.Voter {
			remaining++
			if c.Reachable(s.ID) {
				reachable++
			}
		}
	}

	switch {
	case !member:
		return nil
	case voter && remaining == 0:
		return errdefs.ErrFailedPrecondition.WithMessage(
			"manager " + id + " is the last one of the swarm and cannot be removed")
	case voter && reachable < remaining/2+1:
		return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(
			"can't remove member from the raft: this would result in a loss of quorum "+
				"(%d of the %d other managers can be reached)", reachable, remaining))
	}

	if err := c.waitFuture(ctx, c.raft.RemoveServer(raft.ServerID(id), 0, timeout)); err != nil {
		return memberError("removing", id, err)
	}

	c.transport.forgetContact(raft.ServerID(id))
	return nil
}

// TransferLeadership hands leadership to the most up-to-date voter and waits for it to take over. It fails if
// there is no other voter.
func (c *Consensus) TransferLeadership(ctx context.Context) error {
	ctx, cancel, _ := withDeadline(ctx)
	defer cancel()

	if !c.IsLeader() {
		return store.ErrNotLeader
	}
	if err := c.waitFuture(ctx, c.raft.LeadershipTransfer()); err != nil {
		return fmt.Errorf("handing leadership to another manager: %w", err)
	}

	return nil
}

// TransferLeadershipTo is [Consensus.TransferLeadership] to one voter.
func (c *Consensus) TransferLeadershipTo(ctx context.Context, s Server) error {
	ctx, cancel, _ := withDeadline(ctx)
	defer cancel()

	return c.waitFuture(ctx, c.raft.LeadershipTransferToServer(raft.ServerID(s.ID), raft.ServerAddress(s.Addr)))
}

// lockMembership acquires the membership lock on the leader. It returns ctx with a deadline, the time until that
// deadline, the current members, and a function that releases the lock.
func (c *Consensus) lockMembership(
	ctx context.Context,
) (bounded context.Context, timeout time.Duration, servers []Server, release func(), err error) {
	bounded, cancel, timeout := withDeadline(ctx)
	select {
	case c.membershipLock <- struct{}{}:
	case <-bounded.Done():
		err = fmt.Errorf("waiting for another membership change to finish: %w", context.Cause(bounded))
		cancel()
		return nil, 0, nil, nil, err
	}

	release = func() {
		<-c.membershipLock
		cancel()
	}

	servers, err = c.Servers()
	if err == nil && !c.IsLeader() {
		err = store.ErrNotLeader
	}
	if err != nil {
		release()
		return nil, 0, nil, nil, err
	}

	return bounded, timeout, servers, release, nil
}

func memberError(action, id string, err error) error {
	if isNotLeader(err) {
		return store.ErrNotLeader
	}
	return fmt.Errorf("%s manager %s: %w", action, id, err)
}
