package consensus

import (
	"context"
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/hashicorp/raft"
)

// SetAddress changes a member's address and leaves its vote as it is. The caller must have verified the address,
// since a wrong one costs the group a manager. Followers return [store.ErrNotLeader].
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

	setAddress := c.raft.AddNonvoter // for an existing member, both calls only update the address
	if member.Voter {
		setAddress = c.raft.AddVoter
	}

	if err := c.waitFuture(ctx, setAddress(raft.ServerID(id), raft.ServerAddress(addr), 0, timeout)); err != nil {
		return memberError("changing the address of", id, err)
	}

	c.transport.notifyAddrChanged()
	return nil
}
