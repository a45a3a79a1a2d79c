package node

import (
	"context"
	"net/netip"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/hostaddr"
	"shoal.dev/shoal/internal/node/rpc"
)

// moveRetryInterval spaces a worker's attempts to have its new address recorded, as while there is no leader.
const moveRetryInterval = 5 * time.Second

// checkAddress has a worker move to the address of its new link, if the host has lost the advertised one.
func (m *member) checkAddress(n *localNode, l *link.Link) {
	m.mu.Lock()
	defer m.mu.Unlock()

	local, _ := netip.ParseAddrPort(l.LocalAddr().String())
	advertised, _ := netip.ParseAddrPort(m.state.AdvertiseAddr)
	switch from, to := advertised.Addr(), local.Addr().Unmap(); {
	case m.state.IsBehindNAT: // it reports its address as a fact
	case from == to:
		m.state.LinksFromAdvertised = true // saved with the list of managers, which the session brings
	case m.state.LinksFromAdvertised && mayReplace(from, to) && !hostaddr.IsAssigned(from):
		n.spawn(func(ctx context.Context) error {
			m.move(ctx, n, l, netip.AddrPortFrom(to, advertised.Port()))
			return nil
		})
	}
}

// move has the managers record a worker's new address, and then uses it. It gives up when the link ends.
func (m *member) move(ctx context.Context, n *localNode, l *link.Link, to netip.AddrPort) {
	for attempt := 0; ; attempt++ {
		asking, cancel := context.WithTimeout(ctx, moveRetryInterval)
		err := rpc.Post(asking, l.Client(), rpc.PathMove, to.Addr(), nil)
		cancel()
		if err == nil {
			n.restartAt(m, to.String())
			return
		}
		if attempt == 0 {
			n.log.Warn("the managers have not taken this node's new address", "addr", to, "error", err)
		}

		select {
		case <-time.After(moveRetryInterval):
		case <-l.Done():
			return
		case <-ctx.Done():
			return
		}
	}
}

// mayReplace reports whether tunnels can move between two addresses unasked. They never leave a private network, since
// they may be in plain text.
func mayReplace(from, to netip.Addr) bool {
	leavesPrivate := !cluster.IsPublic(from) && cluster.IsPublic(to)
	return from != to && to.IsGlobalUnicast() && from.Is4() == to.Is4() && !leavesPrivate
}

// restartAt starts a worker's membership again, with a new address. Its tasks keep running.
func (n *localNode) restartAt(m *member, advertise string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.member.Load() != m {
		return
	}

	m.stop()
	next := m.copyState()
	n.log.Warn("this node has a new address", "node", next.NodeID, "old", next.AdvertiseAddr, "new", advertise)
	next.setAdvertiseAddr(advertise, hostaddr.IsAssigned)

	if err := next.save(m.dir); err != nil { // the next start finds the address again
		n.log.Error("failed to save this node's new address", "error", err)
	}
	if _, err := n.startMembership(&next, m.identity.Get()); err != nil {
		n.exitForRestart(err)
	}
}
