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
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
)

const (
	// pathResign takes a resignRequest.
	pathResign = "/manager/v1/resign"
	// resignTimeout bounds leaving the Raft group. After it, the node leaves the swarm anyway.
	resignTimeout = 5 * time.Second
)

// resignRequest names a manager that is leaving. An empty NodeID means the caller.
type resignRequest struct {
	NodeID string
	// Forget also deletes the node's record, after a failed join.
	Forget bool `json:",omitempty"`
}

func (m *Manager) acceptResignation(ctx context.Context, req resignRequest) error {
	if p, _ := link.PeerFrom(ctx); req.NodeID == "" {
		req.NodeID = p.NodeID
	}

	remove := func(ctx context.Context) error {
		err := m.removeResigned(ctx, req)
		if err == nil && req.Forget {
			err = m.cfg.Control.RemoveNode(ctx, req.NodeID, true)
		}

		return err
	}

	return m.runOnLeader(ctx, remove, pathResign, req, nil)
}

// removeResigned demotes a leaving manager and removes it from the Raft group. It must run on the leader.
func (m *Manager) removeResigned(ctx context.Context, req resignRequest) error {
	if req.NodeID == m.cfg.NodeID {
		return errdefs.ErrUnavailable.WithMessage("this manager is the leader and must hand over first")
	}
	if err := m.checkDemotion(req.NodeID); err != nil {
		return err
	}

	_, err := m.store.Update(ctx, func(tx *store.Tx) error {
		old, ok := store.Get[*cluster.Node](tx.Snapshot, req.NodeID)
		if !ok || old.Spec.Role == swarm.NodeRoleWorker {
			return nil
		}

		n := old.Clone().(*cluster.Node)
		n.Spec.Role = swarm.NodeRoleWorker
		tx.Write(store.PutSpec(n))
		return nil
	})
	if err != nil {
		return err
	}

	return m.removeMember(ctx, req.NodeID)
}

// Resign removes this manager from the Raft group before the node leaves the swarm. A leader hands over first. If
// Resign fails, the others keep counting this manager towards their quorum.
func (m *Manager) Resign(ctx context.Context) error {
	servers, err := m.raft.Servers()
	if err != nil || len(servers) < 2 {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, resignTimeout)
	defer cancel()

	for {
		if m.raft.IsLeader() {
			err = m.checkDemotion(m.cfg.NodeID)
			if err == nil {
				err = m.raft.TransferLeadership(ctx)
			}
		} else {
			err = m.callOtherManagers(ctx, pathResign, resignRequest{})
			if err == nil {
				return nil
			}
		}

		if errdefs.IsPermissionDenied(err) {
			return nil // already removed; an earlier response was lost
		}
		if rpc.IsPermanent(err) {
			return err
		}

		if wait.Sleep(ctx, leaderPollInterval) != nil {
			return errors.Join(err, context.Cause(ctx))
		}
	}
}

// callOtherManagers tries the other managers in turn until one succeeds or fails permanently.
func (m *Manager) callOtherManagers(ctx context.Context, path string, in any) error {
	others := m.otherManagers()
	if len(others) == 0 {
		return errNoOtherManager
	}

	var errs []error
	for _, p := range others {
		err := m.Call(ctx, p.Addr, path, in, nil)
		if err == nil || rpc.IsPermanent(err) {
			return err
		}

		errs = append(errs, fmt.Errorf("%s: %w", p.Addr, err))
	}

	return errors.Join(errs...)
}

// otherManagers returns the other members of the Raft group or, if it knows none yet, the configured managers.
func (m *Manager) otherManagers() []swarm.Peer {
	self := func(p swarm.Peer) bool { return p.NodeID == m.cfg.NodeID }
	if others := slices.DeleteFunc(m.Managers(), self); len(others) > 0 {
		return others
	}

	return slices.DeleteFunc(slices.Clone(m.cfg.Managers), self)
}
