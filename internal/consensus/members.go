package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/hashicorp/raft"

	"shoal.dev/shoal/internal/store"
)

// catchUpPollInterval is how often AddVoter looks how far a new member is; heartbeats tell it every 0.1 to 0.2 s.
const catchUpPollInterval = 20 * time.Millisecond

// rollbackTimeout bounds taking out again a member that could not be added.
const rollbackTimeout = 5 * time.Second

// Server is a member of the group.
type Server struct {
	ID, Addr string
	// Voter is false while a new member catches up.
	Voter bool
}

// Servers are the members, as this manager knows them; none before Bootstrap or the first contact by a leader.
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

// Reachable says whether the member answered this manager within the last two heartbeat time-outs. Only a leader hears
// members, so elsewhere it is false for all but this manager itself.
func (c *Consensus) Reachable(id string) bool {
	if id == c.cfg.NodeID {
		return true
	}
	last, ok := c.transport.lastContact(raft.ServerID(id))
	return ok && c.IsLeader() && time.Since(last.at) < 2*c.cfg.Tuning.Heartbeat
}

// Meet waits until a new leader knows who answers: all members have, or two heartbeat time-outs of its term are over.
func (c *Consensus) Meet() {
	for c.IsLeader() {
		began := c.leadership.since.Load()
		servers, err := c.Servers()
		if err != nil || began != nil && time.Since(*began) >= 2*c.cfg.Tuning.Heartbeat ||
			!slices.ContainsFunc(servers, func(s Server) bool { return !c.Reachable(s.ID) }) {
			return
		}

		time.Sleep(catchUpPollInterval)
	}
}

// AddVoter adds a manager: first without a vote, and once it has the log, with one, so that one that cannot be reached never counts towards the
// majority. It is taken out again if it did not catch up before ctx ended (30 s where ctx has no deadline); errdefs.ErrFailedPrecondition says that it is surely none.
// A member whose address changed is updated. Only the leader can; others return store.ErrNotLeader.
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
	// Only what it answers from now on counts.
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

// rollBackAdd takes out a member that is not to stay; it has no vote, so that is safe.
func (c *Consensus) rollBackAdd(id raft.ServerID) error {
	ctx, cancel := context.WithTimeout(context.Background(), rollbackTimeout) // the caller's is over
	defer cancel()
	if err := c.waitFuture(ctx, c.raft.RemoveServer(id, 0, rollbackTimeout)); err != nil {
		return fmt.Errorf("taking it out again: %w", err)
	}
	c.transport.forgetContact(id)
	return nil
}

// waitCaughtUp waits until the member's log reaches where the leader's is now.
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

// Remove takes a manager out of the group; one that is not in it is no error. It refuses what would leave fewer reachable managers than a
// majority of the rest. A leader that removes itself goes on until the removal is committed and then stops leading; hand over with Transfer first to
// spare the swarm an election. Only the leader can; others return store.ErrNotLeader.
func (c *Consensus) Remove(ctx context.Context, id string) error {
	ctx, timeout, servers, release, err := c.lockMembership(ctx)
	if err != nil {
		return err
	}
	defer release()

	c.Meet()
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

// Transfer hands leadership to the voter whose log goes furthest and waits until that one has it. Without another voter it is an error.
func (c *Consensus) Transfer(ctx context.Context) error {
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

// lockMembership takes the right to change the members, of which there is one at a time, and gives those that there are. ctx
// is then bounded, with so much time left. end gives the right back.
func (c *Consensus) lockMembership(
	ctx context.Context,
) (bounded context.Context, timeout time.Duration, servers []Server, release func(), err error) {
	bounded, cancel, timeout := withDeadline(ctx)
	select {
	case c.membershipLock <- struct{}{}:
	case <-bounded.Done():
		err = fmt.Errorf("waiting for another change of the managers: %w", context.Cause(bounded))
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
