package node

import (
	"context"
	"net"
	"net/http"
	"slices"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/overlay"
	"shoal.dev/shoal/internal/node/previewcall"
	"shoal.dev/shoal/internal/node/rpc"
)

// hostNetwork implements [agent.Network] with the kernel and the edge.
type hostNetwork struct{ node *localNode }

// Apply programs the kernel first, so that the edge can reach the tasks it learns of. The edge is updated even if that
// fails, because it must stop using the tasks that are gone.
func (h hostNetwork) Apply(ctx context.Context, d network.Desired) error {
	err := h.node.kernel.Apply(ctx, d)
	if err != nil && d.Edge != nil && slices.ContainsFunc(d.PortLists, isEdgeList) {
		return err // the edge must not start before its list holds
	}

	if e := h.node.machine.Edge; e != nil {
		e.Apply(d.Edge)
	}
	return err
}

// BusyTasks implements [agent.RequestTracker].
func (h hostNetwork) BusyTasks() []string {
	if e := h.node.machine.Edge; e != nil {
		return e.BusyTasks()
	}
	return nil
}

// Calls implements [agent.CallWatcher].
func (h hostNetwork) Calls() <-chan string { return h.node.kernel.Calls() }

// ScanCalls implements [agent.CallWatcher].
func (h hostNetwork) ScanCalls(overlays []*network.Overlay) map[string]network.CallState {
	return h.node.kernel.ScanCalls(overlays)
}

func isEdgeList(l network.PortList) bool {
	return l.IsListener && slices.Contains(cluster.EdgePorts(), l.Port)
}

// edgeBackend implements [httpapi.Edge].
type edgeBackend struct {
	*control.Control
	node *localNode
}

func (b edgeBackend) CheckEdge(ctx context.Context) (*cluster.EdgeStatus, error) {
	status, err := b.Edge(ctx)
	if err != nil {
		return nil, err
	}

	m := b.node.manager()
	if m == nil {
		return nil, errdefs.ErrUnavailable.WithMessage(control.NotManager)
	}

	m.AddEdgeHealth(ctx, status)
	return status, nil
}

func (n *localNode) handleEdgeHealth(w http.ResponseWriter, _ *http.Request) {
	if n.requireEdge(w) {
		rpc.Respond(w, n.machine.Edge.Health(), nil)
	}
}

// requireEdge reports whether this node has an edge. If not, it responds.
func (n *localNode) requireEdge(w http.ResponseWriter) bool {
	if n.machine.Edge == nil {
		rpc.Respond(w, nil, errdefs.ErrNotImplemented.WithMessage("this machine has no edge"))
	}
	return n.machine.Edge != nil
}

// newPreviewServer has a preview's connections served by this node's edge, or else by another node's.
func (n *localNode) newPreviewServer(ownEdge overlay.PreviewServer) overlay.PreviewServer {
	sender := &previewcall.Sender{Log: n.log}
	return func(conn net.Conn, stack string, hasTLS bool) error {
		err, m := ownEdge(conn, stack, hasTLS), n.member.Load()
		if err == nil || m == nil {
			return err
		}

		tcp, isTCP := conn.(*net.TCPConn)
		if toManager := m.link.Load(); toManager != nil && isTCP {
			return sender.Send(toManager, tcp, stack, hasTLS)
		}
		return err
	}
}

func (n *localNode) handlePreviewCall(w http.ResponseWriter, r *http.Request) {
	if !n.requireEdge(w) {
		return
	}
	if err := previewcall.Receive(w, r, n.machine.Edge.PassPreviewConn); err != nil {
		rpc.Respond(w, nil, err)
	}
}
