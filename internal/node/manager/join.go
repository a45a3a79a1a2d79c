package manager

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/node/hostaddr"
	"shoal.dev/shoal/internal/node/rpc"
)

// callbackTimeout allows for a lost packet. The join of a node behind NAT takes that much longer.
const callbackTimeout = 2500 * time.Millisecond

// joinRoutes returns the handler for clients without a certificate. They can only ask to join or to be readmitted.
func (m *Manager) joinRoutes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+rpc.PathReadmit, m.handleReadmit)
	mux.HandleFunc("POST "+rpc.PathJoin, func(w http.ResponseWriter, r *http.Request) {
		var req rpc.JoinRequest
		if !rpc.ReadRequest(w, r, &req) {
			return
		}

		req.Router = m.findRouter(r.Context(), req, r.RemoteAddr)
		req.AdvertiseAddr = completeAddr(req.AdvertiseAddr, r.RemoteAddr)

		var out rpc.JoinResponse
		err := m.runOnLeader(r.Context(), func(ctx context.Context) error {
			got, err := m.registerNode(ctx, &req)
			if err == nil {
				out = *got
			}

			return err
		}, rpc.PathIssue, &req, &out)

		out.IsBehindNAT = req.Router.IsValid()
		rpc.Respond(w, out, err)
	})

	return mux
}

// findRouter returns the address of the NAT that hides a joining node, or zero if others can call the node.
func (m *Manager) findRouter(ctx context.Context, req rpc.JoinRequest, remote string) netip.Addr {
	snap := m.store.Snapshot()
	self, isKnown := snap.Node(m.cfg.NodeID)
	if !isKnown || snap.Swarm() == nil || !comesThroughNAT(&req, remote, self.TunnelAddr()) {
		return netip.Addr{}
	}

	// Only a valid token makes the manager call anybody.
	req.AdvertiseAddr = completeAddr(req.AdvertiseAddr, remote)
	if _, err := checkJoinToken(snap, &req, m.store.Now()); err == nil && canCallBack(ctx, &req) {
		return netip.Addr{}
	}

	source, _ := netip.ParseAddrPort(remote)
	return source.Addr().Unmap()
}

// comesThroughNAT reports whether a request from remote is that of a node which others may fail to call. own is this
// manager's tunnel address. A node that names an address is believed, unless that is private and the swarm is not.
func comesThroughNAT(req *rpc.JoinRequest, remote string, own netip.Addr) bool {
	source, _ := netip.ParseAddrPort(remote)
	from := source.Addr().Unmap()
	isListWhole := len(req.Addrs) > 0 && len(req.Addrs) < network.MaxHostAddrs
	if !isListWhole || !from.IsGlobalUnicast() || slices.Contains(req.Addrs, from) {
		return false
	}

	advertised, _ := netip.ParseAddrPort(req.AdvertiseAddr)
	named := cmp.Or(req.DataPathAddr, advertised.Addr())
	return !named.IsValid() || named.IsPrivate() && !cluster.IsPrivate(from) && !cluster.IsPrivate(own)
}

// canCallBack reports whether a joining node answers at the address that its tunnels would get, as it does behind a
// cloud's one-to-one NAT. A router that answers by itself does not know the word.
func canCallBack(ctx context.Context, req *rpc.JoinRequest) bool {
	ctx, cancel := context.WithTimeout(ctx, callbackTimeout)
	defer cancel()

	advertised, _ := netip.ParseAddrPort(req.AdvertiseAddr)
	addr := cmp.Or(req.DataPathAddr, advertised.Addr())

	var calls sync.WaitGroup
	var hasAnswered atomic.Bool
	for _, port := range req.Callback.Ports {
		calls.Go(func() {
			if port != 0 && answersWith(ctx, netip.AddrPortFrom(addr, port), req.Callback.Word) {
				hasAnswered.Store(true)
				cancel()
			}
		})
	}

	calls.Wait()
	return hasAnswered.Load()
}

// answersWith reports whether the listener at addr sends word and nothing else.
func answersWith(ctx context.Context, addr netip.AddrPort, word string) bool {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr.String())
	if err != nil {
		return false
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	got, err := io.ReadAll(io.LimitReader(conn, int64(len(word))+1))
	return err == nil && word != "" && string(got) == word
}

// completeAddr fills in a missing host from remote, and a missing port with the default.
func completeAddr(addr, remote string) string {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		host, port = addr, hostaddr.DefaultPort
	}
	if host == "" {
		host, _, _ = net.SplitHostPort(remote)
	}

	return net.JoinHostPort(host, port)
}

func (m *Manager) handleIssue(w http.ResponseWriter, r *http.Request) {
	var req rpc.JoinRequest
	if !rpc.ReadRequest(w, r, &req) {
		return
	}

	resp, err := m.registerNode(r.Context(), &req)
	rpc.Respond(w, resp, err)
}

// registerNode creates a new node's record and signs its certificate. It must run on the leader.
func (m *Manager) registerNode(ctx context.Context, req *rpc.JoinRequest) (*rpc.JoinResponse, error) {
	id := once.RecordID(ctx)
	var out *rpc.JoinResponse
	err := m.backend.Update(ctx, func(tx *store.Tx) error {
		s := tx.Swarm()
		if s == nil {
			return errdefs.ErrUnavailable.WithMessage(control.NoLeader)
		}

		now := m.store.Now()
		permit, err := checkJoinToken(tx.Snapshot, req, now)
		if err != nil {
			return err
		}
		if permit.isRepeat() {
			node, _ := tx.Node(permit.oneTime.NodeID) // checked with the token
			out, err = m.newJoinResponse(tx.Snapshot, node, req)
			return err
		}

		role := permit.role
		if err := checkJoinLevel(s, role, req.Description.Hostname, req.Level); err != nil {
			return err
		}
		if cause := m.cfg.SingleNodeCause; cause != nil {
			return errdefs.ErrFailedPrecondition.WithMessage(
				"the swarm's manager works only as a single server: " + cause.Error() + "; move it to a virtual machine")
		}

		node, err := newNodeRecord(id, role, req)
		if err != nil {
			return err
		}
		if req.Router.IsValid() && role == swarm.NodeRoleWorker {
			node.Uplink.NAT.Outer = req.Router // so that nobody promotes it before its first report
		}

		out, err = m.newJoinResponse(tx.Snapshot, node, req)
		if err != nil {
			return err
		}

		if permit.oneTime != nil {
			control.SpendJoinToken(tx, *permit.oneTime, node, permit.keyDigest, now)
		}
		tx.Write(store.Create(node))
		return nil
	})
	if err == nil && out == nil { // an earlier attempt already created the record
		snap := m.store.Snapshot()
		node, ok := store.Get[*cluster.Node](snap, id)
		if !ok {
			return nil, errdefs.ErrNotFound.WithMessage("node " + id + " was removed while it joined")
		}

		out, err = m.newJoinResponse(snap, node, req)
	}
	if err != nil {
		return nil, err
	}

	m.log.Info("a node joined the swarm", "node", out.NodeID, "role", out.Role, "addr", out.AdvertiseAddr)
	return out, nil
}

// newJoinResponse signs a new node's certificate and builds the response.
func (m *Manager) newJoinResponse(
	snap *store.Snapshot,
	node *cluster.Node,
	req *rpc.JoinRequest,
) (*rpc.JoinResponse, error) {
	signed, err := SignCertificate(snap, req.CSR, node.ID, node.Spec.Role)
	if err != nil {
		return nil, err
	}

	s := snap.Swarm()
	out := &rpc.JoinResponse{
		SwarmID:       s.ID,
		NodeID:        node.ID,
		Role:          node.Spec.Role,
		Cert:          signed.Cert,
		AdvertiseAddr: req.AdvertiseAddr,
		DataPathPort:  uint16(s.DataPathPort),
		Managers:      m.Managers(),
		Clock:         time.Now(),
	}

	k, ok := store.Get[*cluster.UnlockKey](snap, cluster.SingletonID)
	if ok && node.Spec.Role == swarm.NodeRoleManager {
		out.UnlockKey = k.Bytes
		out.LockVersion = k.Version.Index
	}

	return out, nil
}

// newNodeRecord returns the record of a joining node.
func newNodeRecord(id string, role swarm.NodeRole, req *rpc.JoinRequest) (*cluster.Node, error) {
	host, _, err := net.SplitHostPort(req.AdvertiseAddr)
	if err != nil {
		return nil, errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(
			"advertise address %q: %s", req.AdvertiseAddr, err))
	}

	addr, err := netip.ParseAddr(host)
	if err != nil {
		return nil, errdefs.ErrInvalidArgument.WithMessage("advertise address must be a non-zero IP address: " + host)
	}

	n := &cluster.Node{DataPathAddr: req.DataPathAddr}
	if !n.DataPathAddr.IsValid() {
		n.DataPathAddr = addr.Unmap()
	}

	n.ID = id
	n.Spec = swarm.NodeSpec{Role: role, Availability: req.Availability}
	n.Spec.Labels = map[string]string{}
	if n.Spec.Availability == "" {
		n.Spec.Availability = swarm.NodeAvailabilityActive
	}

	n.Description = req.Description
	n.Level = req.Level
	n.Status = swarm.NodeStatus{State: swarm.NodeStateUnknown, Addr: addr.Unmap().String()}
	if role == swarm.NodeRoleManager {
		n.ManagerStatus = &swarm.ManagerStatus{Addr: req.AdvertiseAddr}
	}

	return n, nil
}
