package manager

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
	"shoal.dev/shoal/internal/store"
)

const (
	// pathResign is where a manager says that it leaves: POST resignRequest.
	pathResign = "/manager/v1/resign"
	// resignTimeout bounds a manager's way out of the consensus; it leaves then without.
	resignTimeout = 5 * time.Second
)

// resignRequest names the manager that leaves; only it can say so itself, or another manager that passes it on.
type resignRequest struct {
	NodeID string
	// Forget says that it never was a part of the swarm: its record goes, too.
	Forget bool `json:",omitempty"`
}

func (m *Manager) handleResign(w http.ResponseWriter, r *http.Request) {
	var req resignRequest
	if !rpc.ReadRequest(w, r, &req) {
		return
	}

	if p, _ := link.PeerFrom(r.Context()); req.NodeID == "" {
		req.NodeID = p.NodeID
	}

	rpc.Respond(w, struct{}{}, m.runOnLeader(r.Context(), func(ctx context.Context) error {
		err := m.removeResigned(ctx, req)
		if err == nil && req.Forget {
			err = m.cfg.Control.RemoveNode(ctx, req.NodeID, true)
		}

		return err
	}, pathResign, req, nil))
}

// removeResigned takes a manager that leaves out of the consensus: the others no longer count on it. It must run on the leader.
func (m *Manager) removeResigned(ctx context.Context, req resignRequest) error {
	if req.NodeID == m.cfg.NodeID {
		return errdefs.ErrUnavailable.WithMessage("this manager leads: it hands over first")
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
	if err == nil {
		err = m.raft.Remove(ctx, req.NodeID)
	}

	if err == nil {
		err = m.setManagerStatus(ctx, req.NodeID, nil)
	}

	return err
}

// Resign has the swarm do without this manager before it leaves. A leader hands over first. Where the swarm cannot, the
// others go on counting this manager towards their majority.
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
				err = m.raft.Transfer(ctx)
			}
		} else if err = m.callOtherManagers(ctx, pathResign, resignRequest{}); err == nil {
			return nil
		}

		if errdefs.IsPermissionDenied(err) {
			return nil // it is no manager any more: an answer got lost
		}
		if rpc.IsPermanent(err) {
			return err
		}

		select {
		case <-time.After(leaderPollInterval):
		case <-ctx.Done():
			return errors.Join(err, context.Cause(ctx))
		}
	}
}

// callOtherManagers asks the other managers, one after the other, until one does it or refuses it for good.
func (m *Manager) callOtherManagers(ctx context.Context, path string, in any) error {
	others := m.otherManagers()
	if len(others) == 0 {
		return errdefs.ErrUnavailable.WithMessage("this manager knows no other")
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

// otherManagers are the other managers: those of the consensus, or, for one that is not in it yet, those that it was told when it joined.
func (m *Manager) otherManagers() []swarm.Peer {
	self := func(p swarm.Peer) bool { return p.NodeID == m.cfg.NodeID }
	if others := slices.DeleteFunc(m.Managers(), self); len(others) > 0 {
		return others
	}
	return slices.DeleteFunc(slices.Clone(m.cfg.Managers), self)
}
