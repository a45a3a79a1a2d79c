package manager

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
)

// pathMoved takes a move that a manager has verified.
const pathMoved = "/manager/v1/moved"

// move is a worker's change of address.
type move struct {
	NodeID string
	To     netip.Addr
}

// handleMove serves [rpc.PathMove]. A worker must have the address that it names, or it could draw another's tunnels.
func (m *Manager) handleMove(w http.ResponseWriter, r *http.Request) {
	peer, _ := link.PeerFrom(r.Context())
	mv := move{NodeID: peer.NodeID}
	if !rpc.ReadRequest(w, r, &mv.To) {
		return
	}

	if from, err := netip.ParseAddrPort(r.RemoteAddr); err != nil || from.Addr().Unmap() != mv.To {
		rpc.Respond(w, nil, errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf(
			"the request for the address %s comes from %s", mv.To, r.RemoteAddr)))
		return
	}
	rpc.Respond(w, struct{}{}, m.recordMove(r.Context(), mv))
}

func (m *Manager) recordMove(ctx context.Context, mv move) error {
	return m.runOnLeader(ctx, func(ctx context.Context) error {
		_, err := m.store.Update(ctx, mv.apply)
		return err
	}, pathMoved, mv, nil)
}

// apply gives the worker's record the address. Its tunnels follow, unless they have an address of their own.
func (mv move) apply(tx *store.Tx) error {
	old, ok := tx.Snapshot.Node(mv.NodeID)
	if !ok || old.ManagerStatus != nil {
		return errdefs.ErrNotFound.WithMessage("there is no worker " + mv.NodeID)
	}

	n := old.Clone().(*cluster.Node)
	if n.DataPathAddr.String() == n.Status.Addr {
		n.DataPathAddr = mv.To
	}
	n.Status.Addr = mv.To.String()
	tx.Write(store.PutBoth(n))
	return nil
}
