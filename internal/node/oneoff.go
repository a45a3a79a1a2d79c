package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/lib/tunnel"
	"shoal.dev/shoal/internal/network/netns"
)

// oneOffBackend implements [httpapi.OneOff].
type oneOffBackend struct {
	*control.Control
	node *localNode
}

func (b oneOffBackend) KeepCommand(task string, attached bool) error {
	if m := b.node.member.Load(); m != nil && m.agent.Load() != nil {
		return m.agent.Load().KeepCommand(task, attached)
	}
	return errdefs.ErrUnavailable.WithMessage("this node runs no tasks")
}

func (b oneOffBackend) connectToPort(ctx context.Context, id string, port uint16) (tunnel.Conn, error) {
	info, err := b.node.engine.Inspect(ctx, id)
	if errdefs.IsNotFound(err) || err == nil && !info.State.Running {
		return nil, tunnel.ErrGone
	}
	if err != nil {
		return nil, err
	}

	ns, err := netns.Open(fmt.Sprintf("/proc/%d/ns/net", info.State.Pid))
	if err != nil {
		return nil, tunnel.ErrGone // it has just exited
	}
	defer ns.Close()

	var conn *net.TCPConn
	err = ns.Do(func() (err error) {
		conn, err = dialInside(ctx, ownAddresses(), port)
		return err
	})
	if err != nil {
		return nil, err
	}

	return conn, nil
}

// ownAddresses returns the addresses at which a program in the calling thread's namespace may listen, the most likely
// first.
func ownAddresses() []netip.Addr {
	addrs := []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()}
	all, _ := net.InterfaceAddrs() // the loopback serves most programs
	for _, a := range all {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().IsGlobalUnicast() {
			addrs = append(addrs, p.Addr())
		}
	}
	return addrs
}

// dialInside connects to the first address that accepts, from the calling thread and so from its namespace.
func dialInside(ctx context.Context, addrs []netip.Addr, port uint16) (*net.TCPConn, error) {
	var first error
	for _, addr := range addrs {
		conn, err := new(net.Dialer).DialTCP(ctx, "tcp", netip.AddrPort{}, netip.AddrPortFrom(addr, port))
		if err == nil {
			return conn, nil
		}
		if first == nil {
			first = err
		}
	}

	if errors.Is(first, syscall.ECONNREFUSED) {
		return nil, fmt.Errorf("nothing listens on port %d", port)
	}
	return nil, first
}
