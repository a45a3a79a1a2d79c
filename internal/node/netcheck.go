package node

import (
	"cmp"
	"context"
	"net/http"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/httpapi"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
)

// handleNetworkReport checks and repairs this node's networks on behalf of a manager.
func (n *localNode) handleNetworkReport(w http.ResponseWriter, r *http.Request) {
	if p, ok := link.PeerFrom(r.Context()); !ok || !n.isManagerPeer(p) {
		rpc.Respond(w, nil, errdefs.ErrPermissionDenied.WithMessage("only managers may ask this"))
		return
	}

	m := n.member.Load()
	if m == nil || m.agent.Load() == nil {
		rpc.Respond(w, nil, errdefs.ErrUnavailable.WithMessage("the node's agent is not running yet"))
		return
	}

	var out rpc.NetworkReport
	found, err := n.kernel.Check(r.Context())
	desired, failed := m.agent.Load().Network()
	out.Told = desired
	out.Found = found
	if err := cmp.Or(err, failed); err != nil {
		out.Failed = err.Error()
	}

	rpc.Respond(w, out, nil)
}

// CheckNetworks implements [httpapi.Upkeep].
func (n *localNode) CheckNetworks(ctx context.Context, ref string) (*httpapi.NetworkCheck, error) {
	m := n.manager()
	if m == nil {
		_, err := n.control.Networks(ctx)
		return nil, cmp.Or(err, errdefs.ErrUnavailable.WithMessage(control.NotManager))
	}

	return m.CheckNetworks(ctx, ref)
}
