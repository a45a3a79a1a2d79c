package swarm

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/edge/proxy"
	"shoal.dev/shoal/internal/lib/httppipe"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/node"
)

// hostEdge is the real proxy of one boot of a host. Like the edge's process, it outlives the daemon.
type hostEdge struct {
	*proxy.Proxy
	world *world

	isConfigured atomic.Bool

	mu    sync.Mutex
	conns []net.Conn // to tasks
}

var _ node.Edge = (*hostEdge)(nil)

func newHostEdge(h *host) *hostEdge {
	e := &hostEdge{world: h.world}
	e.Proxy = proxy.NewSimulated(h.world.logger(h), e.dialTask)
	return e
}

// Run implements [node.Edge]. There is no process to supervise.
func (e *hostEdge) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Apply implements [node.Edge].
func (e *hostEdge) Apply(c *httproute.Config) {
	isEnabled := c != nil
	if !isEnabled {
		c = &httproute.Config{}
	}

	if err := e.Configure(c); err != nil {
		e.world.failf("the edge refuses its configuration: %v", err)
	}
	e.isConfigured.Store(isEnabled)
}

// Counts implements [node.Edge].
func (e *hostEdge) Counts(context.Context) *usage.EdgeCounts { return e.Proxy.Counts() }

// PassPreviewConn implements [node.Edge]. A fake container opens no connection.
func (e *hostEdge) PassPreviewConn(net.Conn, string, bool) error { return errors.ErrUnsupported }

// dialTask connects to the running container that has the address, if [runOptions.AcceptRequests] lets it.
func (e *hostEdge) dialTask(_ context.Context, addr netip.AddrPort) (net.Conn, error) {
	var handler http.Handler
	if c, exists := e.world.findContainerAt(addr.Addr()); exists {
		handler = e.world.opts.AcceptRequests(c, addr.Port())
	}
	if handler == nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}

	conn := httppipe.Dial(&http.Server{Handler: handler})

	e.mu.Lock()
	defer e.mu.Unlock()
	e.conns = append(e.conns, conn)
	return conn, nil
}

// close ends the proxy's goroutines.
func (e *hostEdge) close() {
	e.Apply(nil)

	e.mu.Lock()
	defer e.mu.Unlock()
	for _, conn := range e.conns {
		conn.Close()
	}
}

// findContainerAt returns the running container that has an address in the routing mesh.
func (w *world) findContainerAt(addr netip.Addr) (_ container.Summary, exists bool) {
	for _, h := range w.hosts {
		for _, c := range h.runningTasks() {
			h.mu.Lock()
			got, _ := h.kernel.Ingress(c.ID)
			h.mu.Unlock()

			if got == addr {
				return c, true
			}
		}
	}
	return container.Summary{}, false
}

// currentEdge returns the host's edge, or nil while that takes no connections.
func (h *host) currentEdge() *hostEdge {
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.engine == nil || h.edge == nil || !h.edge.isConfigured.Load() {
		return nil
	}
	return h.edge
}

// closeEdge ends the host's edge, as a power loss does.
func (h *host) closeEdge() {
	h.mu.Lock()
	edge := h.edge
	h.edge = nil
	h.mu.Unlock()

	if edge != nil {
		edge.close()
	}
}
