package overlay

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/overhead"
	"shoal.dev/shoal/internal/network/probe"
)

// TunnelTo returns this host's end of the routing mesh's tunnel to a node, for test packets. With wireGuard it returns
// the WireGuard interface itself, which no network needs to use yet. It fails unless the node is a peer there.
func (k *Kernel) TunnelTo(ctx context.Context, nodeID string, wireGuard bool) (*probe.Tunnel, error) {
	k.mu.Lock()
	defer k.mu.Unlock()

	if k.want == nil {
		return nil, errors.New("it has not received the swarm's networks yet")
	}
	if err := k.followLowerMTU(ctx); err != nil {
		return nil, err
	}

	if wireGuard {
		return k.wireGuardTunnelTo(nodeID)
	}

	return k.meshTunnelTo(nodeID)
}

// followLowerMTU does the next repair at once if the underlay's MTU has been lowered, so that a check that comes right
// after that remedy shows its effect.
func (k *Kernel) followLowerMTU(ctx context.Context) error {
	m := k.appliedMesh
	if m == nil || m.ingress == nil {
		return nil
	}

	mtu, _, err := k.inspectUnderlay(m.self.Underlay)
	if err != nil || m.links.mtu <= mtu-overhead.Of(m.self.Underlay, m.ingress.Encrypted) {
		return err
	}

	return k.reconcile(ctx)
}

var errNoTunnel = errors.New("it has no tunnel to the other node yet")

func (k *Kernel) meshTunnelTo(nodeID string) (*probe.Tunnel, error) {
	m := k.appliedMesh
	if m == nil || m.ingress == nil {
		return nil, errors.New("its routing mesh is not set up")
	}
	if m.ingress.Encrypted && k.encryptErr != nil {
		return nil, fmt.Errorf("it cannot encrypt: %w", k.encryptErr)
	}

	i := slices.IndexFunc(m.ingress.Nodes, func(n network.Node) bool { return n.ID == nodeID })
	if i < 0 || nodeID == m.self.ID {
		return nil, errNoTunnel
	}

	peer := m.ingress.Nodes[i]
	end := probe.End{
		MTU:      m.links.mtu,
		Overhead: overhead.Of(m.self.Underlay, false),
		Addr:     netip.AddrPortFrom(m.self.Underlay, m.ingress.Port),
	}
	if m.ingress.Encrypted {
		end = wireGuardEnd(m.self.Peer(), m.links.mtu)
		end.Overhead += overhead.VXLAN
	}

	end.Uplink = k.describeUplink(peer.Underlay)
	return &probe.Tunnel{
		NetNS:  k.cfg.NetNS,
		Device: m.links.tunnel,
		Local:  m.self.Addr,
		Remote: peer.Addr,
		End:    end,
	}, nil
}

func (k *Kernel) wireGuardTunnelTo(nodeID string) (*probe.Tunnel, error) {
	if k.encryptErr != nil {
		return nil, fmt.Errorf("it cannot encrypt: %w", k.encryptErr)
	}

	peers := k.enc.peers
	self := slices.IndexFunc(peers, func(p network.Peer) bool { return p.NodeID == k.want.Self })
	other := slices.IndexFunc(peers, func(p network.Peer) bool { return p.NodeID == nodeID })
	if self < 0 || other < 0 || self == other {
		return nil, errNoTunnel
	}

	device, err := k.enc.nl.LinkByName(k.enc.link.Name)
	if err != nil {
		return nil, fmt.Errorf("interface %s: %w", k.enc.link.Name, err)
	}

	end := wireGuardEnd(peers[self], device.Attrs().MTU)
	end.Uplink = k.describeUplink(peers[other].Underlay)
	return &probe.Tunnel{
		NetNS:  k.enc.path,
		Device: device.Attrs().Index,
		Local:  wireGuardAddr(peers[self]),
		Remote: wireGuardAddr(peers[other]),
		End:    end,
	}, nil
}

func wireGuardEnd(self network.Peer, mtu int) probe.End {
	return probe.End{
		MTU:       mtu,
		Overhead:  overhead.OfWireGuard(self.Underlay),
		Encrypted: true,
		Addr:      netip.AddrPortFrom(self.Underlay, self.WireGuard.Port),
	}
}

// describeUplink returns the interface by which the host reaches addr, as far as it can tell.
func (k *Kernel) describeUplink(addr netip.Addr) probe.Uplink {
	routes, err := k.nl.RouteGet(addr.AsSlice())
	if err != nil || len(routes) == 0 {
		return probe.Uplink{}
	}

	l, err := k.nl.LinkByIndex(routes[0].LinkIndex)
	if err != nil {
		return probe.Uplink{}
	}

	uplink := probe.Uplink{Name: l.Attrs().Name, MTU: l.Attrs().MTU}
	_ = k.host.Do(func() error { // the driver only adds a hint
		uplink.Driver = probe.DriverOf(uplink.Name)
		return nil
	})
	return uplink
}
