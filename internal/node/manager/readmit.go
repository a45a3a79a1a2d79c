package manager

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/node/rpc"
)

// handleReadmit serves a worker whose certificate has expired; see docs/internals/design/node-certificates.md.
func (m *Manager) handleReadmit(w http.ResponseWriter, r *http.Request) {
	var req rpc.ReadmitRequest
	if !rpc.ReadRequest(w, r, &req) {
		return
	}

	source, _ := netip.ParseAddrPort(r.RemoteAddr) // no readmission covers the zero address
	req.From = source.Addr().Unmap()

	var resp rpc.RenewResponse
	err := m.runOnLeader(r.Context(), func(ctx context.Context) (err error) {
		resp, err = m.readmit(ctx, req)
		return err
	}, rpc.PathReadmitForwarded, &req, &resp)
	rpc.Respond(w, resp, err)
}

// readmit uses up an admin's readmission, and returns the worker's new certificate. It must run on the leader.
func (m *Manager) readmit(ctx context.Context, req rpc.ReadmitRequest) (rpc.RenewResponse, error) {
	ca, ok := store.Get[*cluster.Authority](m.store.Snapshot(), cluster.SingletonID)
	if !ok {
		return rpc.RenewResponse{}, errdefs.ErrUnavailable.WithMessage(control.NoLeader)
	}

	peer, err := req.Proof.Verify(req.CSR, ca.Cert)
	if err != nil {
		return rpc.RenewResponse{}, errdefs.ErrPermissionDenied.WithMessage(err.Error())
	}

	err = m.backend.Update(ctx, func(tx *store.Tx) error {
		old, isMember := tx.Node(peer.NodeID)
		if !isMember || peer.SwarmID != m.cfg.SwarmID {
			return errdefs.ErrPermissionDenied.WithMessage("node " + peer.NodeID + " was removed from the swarm")
		}
		if err := m.checkReadmission(old, req.From); err != nil {
			return err
		}

		n := old.Clone().(*cluster.Node)
		delete(n.Spec.Labels, cluster.LabelReadmit)
		tx.Write(store.PutSpec(n))
		return nil
	})
	if err != nil {
		return rpc.RenewResponse{}, err
	}

	m.log.Info("a node with an expired certificate was readmitted", "node", peer.NodeID, "from", req.From)
	return m.signRenewal(ctx, rpc.RenewRequest{NodeID: peer.NodeID, CSR: req.CSR})
}

// checkReadmission returns an error unless an old key of the node may get a new certificate from this address.
func (m *Manager) checkReadmission(n *cluster.Node, from netip.Addr) error {
	refuse := func(reason string) error {
		return errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf("node %s %s", n.ID, reason))
	}

	switch {
	case n.Spec.Role != swarm.NodeRoleWorker || m.inRaftGroup(n.ID):
		return refuse("is a manager, and only a worker can be readmitted")
	case n.Status.State == swarm.NodeStateReady:
		return refuse("is connected with another certificate")
	case !n.IsReadmitted(from, m.store.Now()):
		m.expired.add(n.ID, from)
		return refuse("waits for an admin to readmit it from " + from.String())
	}
	return nil
}

// expiredWorkerMemory is how long a worker counts as waiting after its last request. It asks several times a minute.
const expiredWorkerMemory = 2 * time.Minute

// expiredWorkers remembers the members that wait for a readmission, so that their alerts can say what to do.
type expiredWorkers struct {
	mu   sync.Mutex
	byID map[string]expiredWorker
}

type expiredWorker struct {
	from    netip.Addr
	askedAt time.Time
}

func (e *expiredWorkers) add(nodeID string, from netip.Addr) {
	e.mu.Lock()
	defer e.mu.Unlock()

	if e.byID == nil {
		e.byID = map[string]expiredWorker{}
	}
	e.byID[nodeID] = expiredWorker{from, time.Now()}
}

// list returns the address of each waiting worker by node ID, and forgets the workers that have stopped asking.
func (e *expiredWorkers) list() map[string]netip.Addr {
	e.mu.Lock()
	defer e.mu.Unlock()

	maps.DeleteFunc(e.byID, func(_ string, w expiredWorker) bool { return time.Since(w.askedAt) > expiredWorkerMemory })

	addrs := map[string]netip.Addr{}
	for id, w := range e.byID {
		addrs[id] = w.from
	}
	return addrs
}
