package node

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/monitor/tasklog"
	"shoal.dev/shoal/internal/node/imageshare"
	"shoal.dev/shoal/internal/node/previewcall"
	"shoal.dev/shoal/internal/node/rpc"
	"shoal.dev/shoal/internal/volume/keeper"
)

// linkHandler returns the handler for requests that managers send over this node's links: task logs, the Engine API
// and network reports.
func (n *localNode) linkHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/", n.serveTaskLog)

	forManagers := func(path string, h http.HandlerFunc) { mux.Handle("POST "+path, n.managersOnly(h)) }
	forManagers(rpc.PathNetworkReport, n.handleNetworkReport)
	forManagers(rpc.PathPortReport, n.handlePortReport)
	forManagers(rpc.PathTunnelWatch, n.withTunnel(watchTunnel))
	forManagers(rpc.PathTunnelSend, n.withTunnel(sendIntoTunnel))
	forManagers(rpc.PathSwitchCheck, rpc.Action(n.checkSwitch))
	forManagers(rpc.PathTaskHistory, rpc.Handler(n.queryTaskHistory))
	forManagers(rpc.PathEdgeHealth, n.handleEdgeHealth)
	forManagers(previewcall.Path, n.handlePreviewCall)
	forManagers(rpc.PathDescribeImage, rpc.Handler(n.describeImage))
	forManagers(rpc.PathPullImage, rpc.Handler(n.pullImage))
	forManagers(rpc.PathBoot, rpc.Handler(n.compareBoot))
	forManagers(rpc.PathDockerPorts, n.handleDockerPorts)

	mux.HandleFunc("POST "+keeper.PathData, n.handleVolumeData)
	mux.HandleFunc("POST "+imageshare.PathGrant, n.handleImageShare)
	mux.HandleFunc("GET "+imageshare.PathBlobs, n.handleImageShare)
	return link.LongLived(func(w http.ResponseWriter, r *http.Request) {
		if path, ok := strings.CutPrefix(r.URL.Path, enginePrefix+"/"); ok {
			n.serveEngine(w, r, "/"+path)
			return
		}

		mux.ServeHTTP(w, r)
	})
}

// managersOnly rejects requests from peers that are no managers now.
func (n *localNode) managersOnly(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if p, ok := link.PeerFrom(r.Context()); !ok || !n.isManagerPeer(p) {
			rpc.Respond(w, nil, errdefs.ErrPermissionDenied.WithMessage("only managers may ask this"))
			return
		}
		h(w, r)
	}
}

// serveTaskLog serves a task's log to a current manager. Its refusal invites a retry, because this node may be about to
// learn of a new manager.
func (n *localNode) serveTaskLog(w http.ResponseWriter, r *http.Request) {
	if p, _ := link.PeerFrom(r.Context()); p.Role == swarm.NodeRoleManager && !n.isManagerPeer(p) {
		http.Error(w, "this node does not know "+p.NodeID+" as a manager", http.StatusServiceUnavailable)
		return
	}

	tasklog.Handler(n.engine, n.machine.Logs).ServeHTTP(w, r)
}

// isManagerPeer reports whether the peer is a manager now. A certificate outlives a demotion, so a manager also checks
// its records, and a worker the list of managers that it last received.
func (n *localNode) isManagerPeer(p link.Peer) bool {
	m := n.member.Load()
	switch {
	case m == nil:
		return false
	case m.manager != nil:
		return m.manager.IsManager(p)
	}

	return p.Role == swarm.NodeRoleManager && listsNode(m.copyState().Managers, p.NodeID)
}

// dropFormerManager closes a worker's link, and every stream on it, if its peer is not among the managers.
func (m *member) dropFormerManager(managers []swarm.Peer) {
	l := m.link.Load()
	if m.manager == nil && l != nil && len(managers) > 0 && !listsNode(managers, l.Peer().NodeID) {
		l.Close()
	}
}

func listsNode(peers []swarm.Peer, nodeID string) bool {
	return slices.ContainsFunc(peers, func(p swarm.Peer) bool { return p.NodeID == nodeID })
}

// reachNode calls [manager.Manager.Reach] on the currently running manager.
func (n *localNode) reachNode(ctx context.Context, nodeID string) (http.RoundTripper, error) {
	m := n.manager()
	if m == nil {
		return nil, errdefs.ErrUnavailable.WithMessage("this node is not a manager any more")
	}

	return m.Reach(ctx, nodeID)
}

// killContainer kills a container through the Engine API of its node.
func (n *localNode) killContainer(ctx context.Context, nodeID, containerID string) error {
	if m := n.member.Load(); m != nil && m.copyState().NodeID == nodeID {
		return n.engine.Kill(ctx, containerID, "KILL")
	}

	transport, err := n.reachNode(ctx, nodeID)
	if err != nil {
		return err
	}

	path := enginePrefix + "/containers/" + url.PathEscape(containerID) + "/kill"
	return rpc.Post(ctx, &http.Client{Transport: transport}, path, struct{}{}, nil)
}
