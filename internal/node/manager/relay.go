package manager

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/previewcall"
	"shoal.dev/shoal/internal/node/rpc"
)

// A node holds a link to one manager, which relays the requests of the others. It relays only over its own links, so
// requests cannot loop.
const (
	pathLinked  = "/manager/v1/linked" // linkedRequest: does this manager have the node's link?
	relayPrefix = "/node/"             // /node/ID/PATH: PATH on the node
)

type linkedRequest struct{ NodeID string }

type linkedResponse struct{ Linked bool }

// addRelayRoutes adds the routes by which managers reach nodes through each other.
func (m *Manager) addRelayRoutes(mux *http.ServeMux) {
	isLinked := func(_ context.Context, req linkedRequest) (linkedResponse, error) {
		_, ok := m.server.Link(req.NodeID)
		return linkedResponse{ok}, nil
	}
	mux.Handle("POST "+pathLinked, m.managersOnly(rpc.Handler(isLinked)))

	mux.Handle(relayPrefix, m.managersOnly(link.LongLived(m.handleRelay)))
}

func (m *Manager) handleRelay(w http.ResponseWriter, r *http.Request) {
	id, path, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, relayPrefix), "/")
	l, ok := m.server.Link(id)
	if !ok {
		rpc.RespondUnavailable(w, "node "+id+" has no connection to this manager")
		return
	}

	ctx, cancel := m.whileManager(r.Context())
	defer cancel()

	rpc.NewProxy(l, "/"+path).ServeHTTP(w, rpc.LeaveBodyOpen(r.WithContext(ctx)))
}

// relayPreviewCall passes a preview's call to its own address on to a node with the edge.
func (m *Manager) relayPreviewCall(w http.ResponseWriter, r *http.Request) {
	peer, ok := link.PeerFrom(r.Context())
	if !ok {
		rpc.Respond(w, nil, errdefs.ErrPermissionDenied.WithMessage("only nodes may ask this"))
		return
	}

	nodeID, err := previewcall.ChooseEdge(m.store.Snapshot(), r.URL.Query().Get("stack"), peer.NodeID, m.cfg.NodeID)
	if err != nil {
		rpc.Respond(w, nil, err)
		return
	}

	edge, err := m.Reach(r.Context(), nodeID)
	if err != nil {
		rpc.Respond(w, nil, err)
		return
	}

	// The edge's node trusts this manager, so none of the sender's headers may reach it.
	r.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"tcp"}}
	proxy := rpc.NewProxy(edge, previewcall.Path)
	proxy.ModifyResponse = nil // it would write a message into a broken stream
	proxy.ServeHTTP(w, r)
}

// relayTransport sends requests to a node through another manager.
type relayTransport struct {
	via    *link.Link
	nodeID string
}

func (t relayTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.Path, r.URL.RawPath = relayPrefix+t.nodeID+r.URL.Path, ""
	return t.via.RoundTrip(r)
}

// Reach returns a transport to a node, over this manager's link to it or through another manager. It fails if no
// reachable manager has a link to the node.
func (m *Manager) Reach(ctx context.Context, nodeID string) (http.RoundTripper, error) {
	return m.reachVia(ctx, nodeID, m.Managers())
}

// callNode sends a request to any node, and reads a response of up to limit bytes; see [rpc.PostLarge].
func (m *Manager) callNode(ctx context.Context, nodeID, path string, in, out any, limit int64) error {
	transport, err := m.Reach(ctx, nodeID)
	if err != nil {
		return err
	}
	return rpc.PostLarge(ctx, &http.Client{Transport: transport}, path, in, out, limit)
}

func (m *Manager) reachVia(ctx context.Context, nodeID string, managers []swarm.Peer) (http.RoundTripper, error) {
	if l, ok := m.server.Link(nodeID); ok {
		return l, nil
	}
	if _, ok := store.Get[*cluster.Node](m.store.Snapshot(), nodeID); !ok {
		return nil, errdefs.ErrUnavailable.WithMessage("it is not part of the swarm any more")
	}

	ctx, cancel := context.WithTimeout(ctx, rpc.DialTimeout)
	defer cancel()

	found := make(chan *link.Link, len(managers))
	asked := 0
	for _, p := range managers {
		if p.NodeID == m.cfg.NodeID {
			continue
		}

		asked++
		go func() {
			var out linkedResponse
			l, err := m.peers.get(ctx, p.Addr)
			if err == nil {
				err = rpc.Post(ctx, l.Client(), pathLinked, linkedRequest{nodeID}, &out)
			}

			if err != nil || !out.Linked {
				l = nil
			}

			found <- l
		}()
	}

	for range asked {
		if l := <-found; l != nil {
			return relayTransport{l, nodeID}, nil
		}
	}

	return nil, errdefs.ErrUnavailable.WithMessage(fmt.Sprintf(
		"none of the %d managers that were asked has a connection to it", asked+1))
}
