package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/monitor/doctor"
	"shoal.dev/shoal/internal/monitor/tunnelcheck"
	"shoal.dev/shoal/internal/network/probe"
	"shoal.dev/shoal/internal/node/manager"
	"shoal.dev/shoal/internal/node/rpc"
)

const (
	// tunnelSetupTimeout is how long a request waits for a tunnel, which may lead to a node that has just joined.
	tunnelSetupTimeout = 3 * time.Second
	// tunnelSetupInterval is how often it looks meanwhile.
	tunnelSetupInterval = 50 * time.Millisecond
	// ownTunnelsTimeout limits a worker's wait for its manager's check.
	ownTunnelsTimeout = tunnelcheck.PairTimeout + 2*time.Second
)

// describeUplink returns what the node knows of its tunnels' way out. Its manager adds the address of its router.
func (m *member) describeUplink(n *localNode) cluster.Uplink {
	if n.machine.UplinkMTU == nil {
		return cluster.Uplink{}
	}

	st := m.copyState()
	uplink := cluster.Uplink{MTU: n.machine.UplinkMTU(st.tunnelAddr())}
	if l := m.link.Load(); l != nil && st.IsBehindNAT && m.manager == nil {
		local, _ := netip.ParseAddrPort(l.LocalAddr().String())
		uplink.NAT = cluster.NAT{Inner: local.Addr().Unmap(), Reaches: cluster.NewNodeSet(n.machine.ReachedNodes()...)}
	}
	return uplink
}

// CheckTunnels implements [httpapi.Doctor].
func (n *localNode) CheckTunnels(ctx context.Context, refs []string, wireGuard bool) ([]shoalapi.Tunnel, error) {
	m, err := n.requireManager()
	if err != nil {
		return nil, err
	}

	check := manager.TunnelCheck{WireGuard: wireGuard}
	for _, ref := range refs {
		id, _, err := n.control.LocateNode(ctx, ref)
		if err != nil {
			return nil, err
		}

		check.NodeIDs = append(check.NodeIDs, id)
	}

	return m.CheckTunnels(ctx, check), nil
}

// tunnelFindings checks this node's tunnels for `shoal doctor`. Members among peers, each HOST[:PORT], come first.
func (n *localNode) tunnelFindings(ctx context.Context, peers []string) []doctor.Finding {
	m := n.member.Load()
	if m == nil {
		return nil
	}

	tunnels, err := m.checkOwnTunnels(ctx, peers)
	if err != nil {
		return []doctor.Finding{{Check: "tunnel", Level: doctor.Warning, Found: "not tested: " + err.Error()}}
	}

	var findings []doctor.Finding
	for _, t := range tunnels {
		level := doctor.Warning
		switch t.Status {
		case shoalapi.TunnelOK:
			level = doctor.OK
		case shoalapi.TunnelBroken:
			level = doctor.Failure
		}

		if t.Via != "" && level == doctor.OK {
			t.Found += ", through " + t.Via
		}

		findings = append(findings, doctor.Finding{
			Check:  "tunnel " + t.To,
			Level:  level,
			Found:  t.Found,
			Remedy: t.Remedy,
		})
	}

	return findings
}

// checkOwnTunnels has a manager check this node's tunnels, since only managers reach other nodes.
func (m *member) checkOwnTunnels(ctx context.Context, peers []string) (tunnels []shoalapi.Tunnel, err error) {
	var hosts []string
	for _, p := range peers {
		host, _, _ := net.SplitHostPort(p) // empty without a port
		hosts = append(hosts, cmp.Or(host, p))
	}

	if m.manager != nil {
		check := manager.TunnelCheck{NodeIDs: []string{m.state.NodeID}, Preferred: hosts}
		return m.manager.CheckTunnels(ctx, check), nil
	}

	ctx, cancel := context.WithTimeout(ctx, ownTunnelsTimeout)
	defer cancel()

	err = m.callAnyManager(ctx, rpc.PathOwnTunnels, rpc.OwnTunnelsRequest{Preferred: hosts}, &tunnels)
	return tunnels, err
}

// tunnelHandler serves a manager's request about one of this node's tunnels.
type tunnelHandler func(context.Context, http.ResponseWriter, *probe.Tunnel, tunnelcheck.Request)

// withTunnel returns a handler that finds the tunnel that a request names.
func (n *localNode) withTunnel(serve tunnelHandler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var req tunnelcheck.Request
		if !rpc.ReadRequest(w, r, &req) {
			return
		}

		tunnel, err := n.awaitTunnel(r.Context(), req)
		if err != nil {
			rpc.RespondUnavailable(w, err.Error())
			return
		}

		serve(r.Context(), w, tunnel, req)
	}
}

func (n *localNode) awaitTunnel(ctx context.Context, req tunnelcheck.Request) (*probe.Tunnel, error) {
	if n.machine.TunnelTo == nil {
		return nil, errors.New("its machine has no tunnels")
	}

	ctx, cancel := context.WithTimeout(ctx, tunnelSetupTimeout)
	defer cancel()

	for {
		tunnel, err := n.machine.TunnelTo(ctx, req.Peer, req.WireGuard)
		if err == nil || wait.Sleep(ctx, tunnelSetupInterval) != nil {
			return tunnel, err
		}
	}
}

// sendIntoTunnel serves [rpc.PathTunnelSend].
func sendIntoTunnel(ctx context.Context, w http.ResponseWriter, tunnel *probe.Tunnel, req tunnelcheck.Request) {
	rpc.Respond(w, nil, tunnel.Send(ctx, req.Token, req.Packets))
}

// watchTunnel serves [rpc.PathTunnelWatch].
func watchTunnel(ctx context.Context, w http.ResponseWriter, tunnel *probe.Tunnel, req tunnelcheck.Request) {
	watcher, err := tunnel.Watch(req.Token)
	if err != nil {
		rpc.Respond(w, nil, err)
		return
	}

	ctx, cancel := context.WithTimeout(ctx, tunnelcheck.PairTimeout)
	defer cancel()
	context.AfterFunc(ctx, func() { watcher.Close() })

	report := func(v any) bool {
		return json.NewEncoder(w).Encode(v) == nil && http.NewResponseController(w).Flush() == nil
	}
	if !report(tunnel.End) {
		return
	}

	for range tunnelcheck.MaxArrivals {
		if arrival, err := watcher.Next(); err != nil || !report(arrival) {
			return
		}
	}
}
