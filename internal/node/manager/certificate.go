package manager

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/node/rpc"
)

func (m *Manager) handleRenew(w http.ResponseWriter, r *http.Request) {
	var req rpc.RenewRequest
	if !rpc.ReadRequest(w, r, &req) {
		return
	}

	peer, ok := link.PeerFrom(r.Context())
	if !ok {
		rpc.Respond(w, nil, errdefs.ErrPermissionDenied.WithMessage("only members may ask this"))
		return
	}

	req.NodeID = peer.NodeID // a node can only renew its own certificate

	var resp rpc.RenewResponse
	sign := func(ctx context.Context) (err error) {
		resp, err = m.signRenewal(ctx, req)
		return err
	}

	err := m.runOnLeader(r.Context(), sign, rpc.PathReissue, &req, &resp)
	rpc.Respond(w, resp, err)
}

// signRenewal signs a member's new certificate. It must run on the leader.
func (m *Manager) signRenewal(_ context.Context, req rpc.RenewRequest) (rpc.RenewResponse, error) {
	snap := m.store.Snapshot()
	node, member := snap.Node(req.NodeID)
	if !member {
		return rpc.RenewResponse{}, errdefs.ErrPermissionDenied.WithMessage(
			"node " + req.NodeID + " is not a member of this swarm")
	}

	// A demoted manager keeps its role until it has left the Raft group. If it stopped earlier, the others might lack
	// the quorum to remove it.
	role := node.Spec.Role
	if m.inRaftGroup(node.ID) {
		role = swarm.NodeRoleManager
	}

	return SignCertificate(snap, req.CSR, node.ID, role)
}

// SignCertificate signs a node's request with the swarm's certificate authority.
func SignCertificate(snap *store.Snapshot, csr []byte, nodeID string, role swarm.NodeRole) (rpc.RenewResponse, error) {
	s := snap.Swarm()
	ca, ok := store.Get[*cluster.Authority](snap, cluster.SingletonID)
	if s == nil || !ok {
		return rpc.RenewResponse{}, errdefs.ErrUnavailable.WithMessage("this manager has no certificate authority")
	}

	subject := pki.Peer{
		SwarmID:  s.ID,
		NodeID:   nodeID,
		Role:     role,
		SignedAt: snap.Index(),
	}
	cert, err := pki.Sign(ca, csr, subject, CertValidity(s.Spec), time.Now())
	if err != nil {
		return rpc.RenewResponse{}, errdefs.ErrInvalidArgument.WithMessage(err.Error())
	}
	return rpc.RenewResponse{Cert: cert, Role: role, Root: ca.Cert}, nil
}

// CertValidity returns the lifetime of the swarm's node certificates.
func CertValidity(spec swarm.Spec) time.Duration {
	return cmp.Or(spec.CAConfig.NodeCertExpiry, pki.DefaultValidity)
}
