package manager

import (
	"context"
	"net/http"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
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
		resp, err = m.applyNetworkChange(ctx, change)
		return err
	}

	err = m.runOnLeader(ctx, apply, pathNetwork, &change, &resp)
	return resp.ID, err
}

func (m *Manager) applyNetworkChange(ctx context.Context, change NetworkChange) (networkResponse, error) {
	id, err := change.Apply(ctx, m.cfg.Control)
	return networkResponse{ID: id}, err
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
		out.Network, err = m.findNetworkFor(ctx, r.NodeID, r.Find)
	}

	return out, err
}

// findNetworkFor returns as much of a network as a node needs to connect a container. If the node may not use the
// network, it must know the exact name or ID, and learns only enough to tell its user that it is not attachable.
func (m *Manager) findNetworkFor(ctx context.Context, nodeID, ref string) (*network.Inspect, error) {
	nw, err := m.cfg.Control.Network(ctx, ref, false)
	if err != nil {
		return nil, err
	}

	nw.Peers = nil
	if nw.Attachable || maySeeNetwork(m.store.Snapshot(), nodeID, nw.ID) {
		return nw, nil
	}
	if ref != nw.Name && ref != nw.ID {
		return nil, errdefs.ErrNotFound.WithMessage("network " + ref + " not found")
	}

	return &network.Inspect{Network: network.Network{
		ID:     nw.ID,
		Name:   nw.Name,
		Scope:  nw.Scope,
		Driver: nw.Driver,
	}}, nil
}

// maySeeNetwork reports whether the node is a manager or has a task on the network.
func maySeeNetwork(snap *store.Snapshot, nodeID, networkID string) bool {
	for t := range snap.TasksByNode(nodeID) {
		if t.Address(networkID).IsValid() {
			return true
		}
	}

	node, ok := store.Get[*cluster.Node](snap, nodeID)
	return ok && node.Spec.Role == swarm.NodeRoleManager
}
