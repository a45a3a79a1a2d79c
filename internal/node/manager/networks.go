package manager

import (
	"context"
	"net/http"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
	"shoal.dev/shoal/internal/once"
)

// NetworkChange creates or removes a swarm network. Followers send it to the leader as JSON.
type NetworkChange struct {
	Create *network.CreateRequest `json:",omitempty"`
	Remove string                 `json:",omitempty"` // network ID
	Unused bool                   `json:",omitempty"` // remove only if already unused, without waiting
}

type networkResponse struct{ ID string }

// Apply makes the change through ctl, without forwarding it. It returns the ID of a created network.
func (c NetworkChange) Apply(ctx context.Context, ctl *control.Control) (id string, err error) {
	if c.Create != nil {
		return ctl.CreateNetwork(ctx, *c.Create)
	}

	return "", ctl.RemoveNetwork(ctx, c.Remove, c.Unused)
}

// ChangeNetwork applies the change on the leader. It returns the ID of a created network.
func (m *Manager) ChangeNetwork(ctx context.Context, change NetworkChange) (id string, err error) {
	var resp networkResponse
	apply := func(ctx context.Context) (err error) {
		resp.ID, err = change.Apply(ctx, m.cfg.Control)
		return err
	}

	err = m.runOnLeader(ctx, apply, pathNetwork, &change, &resp)
	return resp.ID, err
}

func (m *Manager) handleNetwork(w http.ResponseWriter, r *http.Request) {
	var change NetworkChange
	if !rpc.ReadRequest(w, r, &change) {
		return
	}

	id, err := change.Apply(r.Context(), m.cfg.Control)
	rpc.Respond(w, networkResponse{ID: id}, err)
}

// handleAttach serves an [rpc.AttachRequest]. It trusts the NodeID field only from managers, which forward requests.
func (m *Manager) handleAttach(w http.ResponseWriter, r *http.Request) {
	var req rpc.AttachRequest
	if !rpc.ReadRequest(w, r, &req) {
		return
	}

	peer, ok := link.PeerFrom(r.Context())
	if !ok {
		rpc.Respond(w, nil, errdefs.ErrPermissionDenied.WithMessage("only members may ask this"))
		return
	}

	forwarded := req.NodeID != "" && m.IsManager(peer)
	if !forwarded {
		req.NodeID = peer.NodeID
	}

	var out rpc.AttachResponse
	local := func(ctx context.Context) (err error) {
		out, err = m.applyAttach(ctx, req)
		return err
	}

	if forwarded {
		r = once.AdoptHeader(r)
	}

	if forwarded || req.Find != "" {
		rpc.Respond(w, &out, local(r.Context()))
		return
	}

	rpc.Respond(w, &out, m.runOnLeader(r.Context(), local, rpc.PathAttach, &req, &out))
}

func (m *Manager) applyAttach(ctx context.Context, r rpc.AttachRequest) (out rpc.AttachResponse, err error) {
	switch {
	case r.Attach != nil:
		out.Attachment, err = m.cfg.Control.Attach(ctx, r.NodeID, *r.Attach)
	case len(r.Detach) > 0:
		err = m.cfg.Control.Detach(ctx, r.NodeID, r.Detach)
	default:
		out.Network, err = m.cfg.Control.Network(ctx, r.Find, false)
	}

	return out, err
}
