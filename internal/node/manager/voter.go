package manager

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/consensus"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/node/rpc"
)

// voterRequest asks to add a manager to the Raft group.
type voterRequest struct {
	NodeID string
	Addr   string
	// Within is the leader's timeout for the operation. If 0, only the request's context bounds it.
	Within time.Duration `json:",omitempty"`
}

var errNoOtherManager = errdefs.ErrUnavailable.WithMessage("no other manager is known")

// JoinRaft asks the given managers in turn to make this one a voter, then waits for its replica to catch up. After an
// error that is not [rpc.IsPermanent], it may or may not be a voter.
func (m *Manager) JoinRaft(ctx context.Context, managers []swarm.Peer) error {
	req := voterRequest{NodeID: m.cfg.NodeID, Addr: m.cfg.AdvertiseAddr}
	if d, ok := ctx.Deadline(); ok {
		req.Within = max(time.Until(d)*3/4, time.Millisecond) // leave time for the error to arrive
	}

	var errs []error
	for _, peer := range managers {
		if peer.NodeID == m.cfg.NodeID {
			continue // its own replica may still show it as demoted
		}

		err := m.Call(ctx, peer.Addr, pathVoter, req, nil)
		if err == nil {
			return m.readBarrier(ctx)
		}

		// A manager that lags may not have seen the promotion, so its denial is not final.
		if rpc.IsPermanent(err) && !errdefs.IsPermissionDenied(err) {
			return err
		}

		errs = append(errs, fmt.Errorf("%s: %w", peer.Addr, err))
	}

	if len(errs) == 0 {
		return errNoOtherManager
	}

	return errors.Join(errs...)
}

// AbortJoin asks the other managers to delete this node's record after [Manager.JoinRaft] failed permanently.
func (m *Manager) AbortJoin(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, resignTimeout)
	defer cancel()

	return m.callOtherManagers(ctx, pathResign, resignRequest{Forget: true})
}

// LacksVote reports whether this manager still has to call [Manager.JoinRaft]: it knew of other managers when it was
// opened, and it is not a voter.
func (m *Manager) LacksVote() bool {
	servers, err := m.raft.Servers()
	return err == nil && needsVote(m.cfg.NodeID, m.cfg.Managers, servers)
}

// needsVote reports whether manager id knows of other managers but is not a voter.
func needsVote(id string, known []swarm.Peer, servers []consensus.Server) bool {
	others := slices.ContainsFunc(known, func(p swarm.Peer) bool { return p.NodeID != id })
	return others && !slices.ContainsFunc(servers, func(s consensus.Server) bool { return s.ID == id && s.Voter })
}

// addVoter adds a manager to the Raft group, after the leader has verified its address.
func (m *Manager) addVoter(ctx context.Context, req voterRequest) error {
	return m.runOnLeader(ctx, func(ctx context.Context) error {
		node, ok := store.Get[*cluster.Node](m.store.Snapshot(), req.NodeID)
		if !ok || node.Spec.Role != swarm.NodeRoleManager {
			return errdefs.ErrPermissionDenied.WithMessage("node " + req.NodeID + " is not a manager of this swarm")
		}

		if req.Within > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, req.Within)
			defer cancel()
		}

		if id, err := m.peers.identify(ctx, req.Addr); err != nil || id != req.NodeID {
			if err == nil {
				err = errors.New("that is node " + id)
			}

			return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(
				"manager %s is not found at %s (%s): "+
					"give it an address where the other managers reach it, with --advertise-addr",
				req.NodeID, req.Addr, err))
		}

		if err := m.raft.AddVoter(ctx, req.NodeID, req.Addr); err != nil {
			return err
		}

		return m.setManagerStatus(ctx, req.NodeID, &swarm.ManagerStatus{Addr: req.Addr})
	}, pathVoter, req, nil)
}
