package node

import (
	"crypto/rand"
	"io"
	"net"
	"net/netip"
	"strconv"
	"sync"

	"shoal.dev/shoal/internal/node/rpc"
)

// answerCallbacks lets a manager find out whether this joining node can be called, until stop returns. It listens on
// both TCP ports of a swarm, since a firewall may pass only one.
func (n *localNode) answerCallbacks(listen string) (c rpc.Callback, stop func()) {
	if n.machine.Listen != nil { // a simulated network has no NAT
		return c, func() {}
	}

	word := rand.Text()
	var listeners []net.Listener
	var answering sync.WaitGroup
	for i, addr := range [...]string{listen, ":" + strconv.Itoa(n.cfg.EncryptedPort)} {
		l, err := net.Listen("tcp", addr)
		if err != nil {
			continue // whatever needs the port later reports that
		}

		bound, _ := netip.ParseAddrPort(l.Addr().String())
		c.Word, c.Ports[i] = word, bound.Port()
		listeners = append(listeners, l)
		answering.Go(func() { answerWith(l, word) })
	}

	return c, func() {
		for _, l := range listeners {
			l.Close()
		}
		answering.Wait()
	}
}

// answerWith sends word to every caller until l is closed.
func answerWith(l net.Listener, word string) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}

		_, _ = io.WriteString(conn, word) // fits the socket's buffer
		conn.Close()
	}
}
