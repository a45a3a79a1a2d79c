package node

import (
	"context"
	"net/http"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
	"shoal.dev/shoal/internal/tasklog"
)

// linkHandler returns the handler for requests that managers send over this node's links: task logs, the Engine API
// and network reports.
func (n *localNode) linkHandler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", tasklog.Handler(n.engine))
	mux.HandleFunc("POST "+rpc.PathNetworkReport, n.handleNetworkReport)
	return link.LongLived(func(w http.ResponseWriter, r *http.Request) {
		if path, ok := strings.CutPrefix(r.URL.Path, enginePrefix+"/"); ok {
			n.serveEngine(w, r, "/"+path)
			return
		}

		mux.ServeHTTP(w, r)
	})
}

// isManagerPeer reports whether the peer is a manager. A worker can check only the certificate.
func (n *localNode) isManagerPeer(p link.Peer) bool {
	if m := n.manager(); m != nil {
		return m.IsManager(p)
	}

	return p.Role == swarm.NodeRoleManager
}

// reachNode calls [manager.Manager.Reach] on the currently running manager.
func (n *localNode) reachNode(ctx context.Context, nodeID string) (http.RoundTripper, error) {
	m := n.manager()
	if m == nil {
		return nil, errdefs.ErrUnavailable.WithMessage("this node is not a manager any more")
	}

	return m.Reach(ctx, nodeID)
}
