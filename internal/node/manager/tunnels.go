package manager

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/time/rate"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/monitor/tunnelcheck"
	"shoal.dev/shoal/internal/node/rpc"
)

// All workers of a manager share these limits on the checks of tunnels that they ask for.
const (
	tunnelCheckRate  = 2 // per second
	tunnelCheckBurst = 20
)

const (
	// tunnelCallTimeout is how long a node may take to begin a watch, or to send.
	tunnelCallTimeout = 4 * time.Second
	// tunnelLinkInterval is how often a node without a link is looked for meanwhile.
	tunnelLinkInterval = 250 * time.Millisecond
)

// TunnelCheck selects the tunnels for [Manager.CheckTunnels].
type TunnelCheck struct {
	// NodeIDs are the nodes whose tunnels are checked. Empty means all.
	NodeIDs []string
	// Preferred is as in [tunnelcheck.ChoosePairs].
	Preferred []string
	// WireGuard selects the nodes' WireGuard interfaces, which must have each other as peers, instead of the mesh.
	WireGuard bool
}

// CheckTunnels sends test packets between each selected node and up to ten others, and returns a verdict on each pair.
// It needs no leader, and takes seconds only if something is wrong.
func (m *Manager) CheckTunnels(ctx context.Context, c TunnelCheck) []shoalapi.Tunnel {
	all := listTunnelNodes(m.store.Snapshot(), c.WireGuard)
	chosen := c.NodeIDs
	if len(chosen) == 0 {
		for _, n := range all {
			chosen = append(chosen, n.ID)
		}
	}

	return m.checkTunnelPairs(ctx, tunnelcheck.ChoosePairs(all, chosen, c.Preferred), c.WireGuard)
}

func listTunnelNodes(snap *store.Snapshot, wireGuard bool) (all []tunnelcheck.Node) {
	_, hasMesh := snap.IngressNetwork()
	for n := range store.List[*cluster.Node](snap) {
		all = append(all, tunnelcheck.Node{
			ID:          n.ID,
			Name:        control.NodeDisplayName(snap, n.ID),
			Addr:        n.TunnelAddr(),
			IsBehindNAT: n.IsBehindNAT(),
			Obstacle:    tunnelObstacle(n, hasMesh || wireGuard),
		})
	}
	return all
}

func (m *Manager) checkTunnelPairs(ctx context.Context, pairs []tunnelcheck.Pair, wireGuard bool) []shoalapi.Tunnel {
	if slices.ContainsFunc(pairs, func(p tunnelcheck.Pair) bool { return p.From.IsBehindNAT || p.To.IsBehindNAT }) {
		m.nameRelays(m.store.Snapshot(), pairs)
	}
	return tunnelcheck.Check(ctx, tunnelNodes{m}, pairs, wireGuard)
}

// nameRelays sets the relay of each pair that has one.
func (m *Manager) nameRelays(snap *store.Snapshot, pairs []tunnelcheck.Pair) {
	desired := m.dispatch.DesiredNetwork("")
	if desired == nil || desired.Ingress == nil {
		return
	}

	mesh := desired.Ingress
	relays := mesh.Relays()
	for i, p := range pairs {
		if id := relays.Between(mesh.FindNode(p.From.ID), mesh.FindNode(p.To.ID)); id != "" {
			pairs[i].Via = control.NodeDisplayName(snap, id)
		}
	}
}

// tunnelObstacle returns a node's [tunnelcheck.Node.Obstacle]. A drained node has none, since it stays on the mesh.
func tunnelObstacle(n *cluster.Node, hasTunnels bool) string {
	switch {
	case !hasTunnels:
		return "has no tunnel to try, since the swarm has no ingress network"
	case n.Status.State == swarm.NodeStateDown, n.IsStopped():
		return fmt.Sprintf("is %s", n.Status.State)
	case !n.TunnelAddr().IsValid():
		return "has no data path address yet"
	}

	return ""
}

// ownTunnelsHandler serves [rpc.PathOwnTunnels].
func (m *Manager) ownTunnelsHandler() http.Handler {
	limiter := rate.NewLimiter(tunnelCheckRate, tunnelCheckBurst)
	return link.LongLived(func(w http.ResponseWriter, r *http.Request) {
		peer, ok := link.PeerFrom(r.Context())
		if !ok {
			rpc.Respond(w, nil, errdefs.ErrPermissionDenied.WithMessage("only nodes may ask this"))
			return
		}
		if !limiter.Allow() {
			rpc.RespondUnavailable(w, "many nodes are checking their tunnels; try again in a few seconds")
			return
		}

		var req rpc.OwnTunnelsRequest
		if rpc.ReadRequest(w, r, &req) {
			check := TunnelCheck{NodeIDs: []string{peer.NodeID}, Preferred: req.Preferred}
			rpc.Respond(w, m.CheckTunnels(r.Context(), check), nil)
		}
	})
}

// tunnelNodes implements [tunnelcheck.Nodes] over the nodes' links.
type tunnelNodes struct{ m *Manager }

func (t tunnelNodes) Watch(ctx context.Context, nodeID string, r tunnelcheck.Request) (io.ReadCloser, error) {
	return t.call(ctx, nodeID, rpc.PathTunnelWatch, r)
}

func (t tunnelNodes) Send(ctx context.Context, nodeID string, r tunnelcheck.Request) error {
	body, err := t.call(ctx, nodeID, rpc.PathTunnelSend, r)
	if err != nil {
		return err
	}

	return body.Close()
}

// call returns the body of a node's response, which must begin within tunnelCallTimeout and may last as long as ctx.
func (t tunnelNodes) call(ctx context.Context, nodeID, path string, r tunnelcheck.Request) (io.ReadCloser, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(tunnelCallTimeout, func() { cancel(context.DeadlineExceeded) })
	defer timer.Stop()

	transport, err := t.awaitLink(ctx, nodeID)
	if err != nil {
		return nil, err
	}

	body, err := rpc.PostStream(ctx, &http.Client{Transport: transport}, path, r)
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), err)
	}

	return body, nil
}

// awaitLink returns a transport to a node, which may be changing managers, as at the end of an upgrade.
func (t tunnelNodes) awaitLink(ctx context.Context, nodeID string) (http.RoundTripper, error) {
	for {
		transport, err := t.m.Reach(ctx, nodeID)
		if err == nil || wait.Sleep(ctx, tunnelLinkInterval) != nil {
			return transport, err
		}
	}
}
