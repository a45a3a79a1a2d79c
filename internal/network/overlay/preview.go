package overlay

import (
	"errors"
	"net"
	"time"

	"shoal.dev/shoal/internal/lib/reach"
	"shoal.dev/shoal/internal/network/dns"
	"shoal.dev/shoal/internal/network/netns"
)

// A preview's task must not reach a node's ports 80 and 443, where production is served too. So its own host names
// resolve to the address of its DNS server, where the daemon accepts the connections and hands them to the edge. The
// namespace proves who is calling, and no firewall rule opens.

const (
	httpPort, httpsPort = 80, 443
	// previewAcceptPause follows each connection, so that a task cannot keep the daemon or the edge busy.
	previewAcceptPause = 2 * time.Millisecond
)

// PreviewServer has a copy of a connection served with only the routes of a preview's stack.
type PreviewServer func(conn net.Conn, stack string, hasTLS bool) error

// previewPort is a socket inside a sandbox, to which one of the edge's ports is redirected.
type previewPort struct {
	dialed   uint16
	listener net.Listener
}

// previewOf returns the preview whose routes a sandbox may call, or the zero value.
func (set *sandboxSet) previewOf(sb *sandbox) reach.Preview {
	if sb.Egress == nil || set.cfg.ServePreview == nil {
		return reach.Preview{}
	}
	return sb.Egress.Preview
}

// listenForPreview opens the sandbox's previewPorts, if it belongs to a preview. The caller must hold sb.mu.
func (set *sandboxSet) listenForPreview(sb *sandbox, ns *netns.Namespace) error {
	sb.closePreviewPorts() // an earlier attempt may have left some
	stack := set.previewOf(sb).Stack
	if stack == "" {
		return nil
	}

	for _, dialed := range []uint16{httpPort, httpsPort} {
		port := previewPort{dialed: dialed}
		err := ns.Do(func() (err error) {
			port.listener, err = net.Listen("tcp4", dns.Addr+":0") // the container may use the real port itself
			return err
		})
		if err != nil {
			return err
		}

		sb.previewPorts = append(sb.previewPorts, port)
		go set.passConnections(port, stack)
	}
	return nil
}

// passConnections hands each connection to the edge, until the listener is closed.
func (set *sandboxSet) passConnections(port previewPort, stack string) {
	for ; ; time.Sleep(previewAcceptPause) {
		conn, err := port.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			continue // as for a lack of descriptors
		}

		if err := set.cfg.ServePreview(conn, stack, port.dialed == httpsPort); err != nil {
			set.cfg.Log.Debug("failed to pass a preview's connection to the edge", "stack", stack, "error", err)
		}
		conn.Close()
	}
}

// closePreviewPorts undoes listenForPreview. The caller must hold sb.mu.
func (sb *sandbox) closePreviewPorts() {
	for _, port := range sb.previewPorts {
		port.listener.Close()
	}
	sb.previewPorts = nil
}
