package consensus

import (
	"context"
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/hashicorp/raft"
)

// SetAddress has every member look for a member at another address; its vote stays. Whoever calls it has made sure that the
// member is there: a wrong address is one manager fewer. Only the leader can; others return store.ErrNotLeader.
func (c *Consensus) SetAddress(ctx context.Context, id, addr string) error {
	ctx, timeout, servers, release, err := c.lockMembership(ctx)
	if err != nil {
		return err
	}
	defer release()

	var member *Server
	for _, s := range servers {
		switch {
		case s.ID == id:
			member = &s
		case s.Addr == addr:
			return errdefs.ErrInvalidArgument.WithMessage(
				fmt.Sprintf("the address %s belongs to manager %s", addr, s.ID))
		}
	}

	switch {
	case member == nil:
		return errdefs.ErrNotFound.WithMessage(fmt.Sprintf("node %s is not one of the swarm's managers", id))
	case member.Addr == addr:
		return nil
	}

	change := c.raft.AddNonvoter // of a member that is known, both change the address only
	if member.Voter {
		change = c.raft.AddVoter
	}

	if err := c.waitFuture(ctx, change(raft.ServerID(id), raft.ServerAddress(addr), 0, timeout)); err != nil {
		return memberError("changing the address of", id, err)
	}

	c.transport.notifyAddrChanged()
	return nil
}
