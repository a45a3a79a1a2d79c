package overlay

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/vishvananda/netlink"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
)

var errNotApplied = errdefs.ErrUnavailable.WithMessage("it has not applied the change")

// CheckSwitch returns nil if the host has applied a step of the switch to encryption, and nothing on it speaks against
// the next. It returns Unavailable while the step is still to come.
func (k *Kernel) CheckSwitch(step network.SwitchStep) error {
	k.mu.Lock()
	defer k.mu.Unlock()

	if k.want == nil || k.appliedMesh == nil || !k.want.HasReached(step) {
		return errNotApplied
	}
	if k.encryptErr != nil {
		return k.encryptErr
	}

	for _, f := range k.sandboxes.failures.findings() {
		if slices.ContainsFunc(k.want.Overlays, func(o *network.Overlay) bool { return o.ID == f.Network }) {
			return errors.New(f.What)
		}
	}

	if !k.hasAppliedEncryption() {
		return errNotApplied
	}

	for _, o := range k.want.Overlays {
		i := slices.IndexFunc(o.Peers, func(p network.Peer) bool { return p.NodeID == k.want.Self })
		if i < 0 {
			continue
		}
		if _, err := k.encryptedMTU(o, o.Peers[i]); err != nil {
			return err
		}
	}

	return nil
}

// hasAppliedEncryption reports whether the mesh and each segment are as encrypted and prepared as desired. A pass that
// was interrupted leaves some behind without recording a failure.
func (k *Kernel) hasAppliedEncryption() bool {
	have, want := k.appliedMesh.ingress, k.want.Ingress
	if have != nil && want != nil && have.Encrypted != want.Encrypted {
		return false
	}

	return !slices.ContainsFunc(k.want.Overlays, func(want *network.Overlay) bool {
		seg := k.segments.get(want.ID)
		if seg == nil {
			return false
		}

		have, _ := seg.lastApplied()
		return have == nil || have.Encrypted != want.Encrypted || have.Switch != want.Switch
	})
}

// encryptedMTU returns the MTU that a network has once it is encrypted. It fails if containers would lose their IPv6
// addresses by it.
func (k *Kernel) encryptedMTU(o *network.Overlay, self network.Peer) (int, error) {
	tr, err := k.transportFor(true, self)
	if err != nil {
		return 0, err
	}

	mtu := tr.mtuOf(o)
	if mtu < minMTU6 && hasIPv6Subnet(o) {
		return 0, fmt.Errorf("network %s has IPv6, which needs an MTU of %d, and encryption leaves %d: "+
			"raise the MTU of the host's interface", o.Name, minMTU6, mtu)
	}
	return mtu, nil
}

// removePlainTunnels removes the tunnels of the networks that have just been marked as encrypted, all at once. Each
// removal mostly waits for the kernel, and one by one they would keep a node with many networks behind the others.
func (k *Kernel) removePlainTunnels() {
	var group errgroup.Group
	group.SetLimit(maxParallelUpdates)
	for _, o := range k.want.Overlays {
		seg := k.segments.get(o.ID)
		if seg == nil || !o.Encrypted {
			continue
		}

		if old, _ := seg.lastApplied(); old != nil && !old.Encrypted {
			group.Go(func() error { return k.removePlainTunnel(o.ID) })
		}
	}

	_ = group.Wait() // attemptOverlay tries again, and reports a failure
}

// removePlainTunnel removes a segment's tunnel if it sends from the host, as it did before its network was encrypted.
func (k *Kernel) removePlainTunnel(id string) error {
	seg := k.segments.get(id)
	if seg == nil {
		return nil
	}

	links, err := seg.readLinks(false)
	tunnel, ok := links[segmentTunnel].(*netlink.Vxlan)
	if !ok {
		return err
	}

	isPlain, err := transport{ns: k.host, nl: k.nl}.carries(tunnel, seg.nl)
	if err != nil || !isPlain {
		return err
	}
	return seg.nl.LinkDel(tunnel)
}

// holdMeshTraffic adds routes that silently drop what the mesh's tunnel would carry, while the device is replaced, and
// lists them in want.held. Without them, packets would leave by the default route, and later meet the fallback route
// before their own, which resets their connections.
func (k *Kernel) holdMeshTraffic(want *mesh) error {
	for subnet := range want.fallback {
		everywhere := netip.PrefixFrom(subnet.Addr(), 0).Masked()
		for table, dst := range map[int]netip.Prefix{unix.RT_TABLE_MAIN: subnet, replyTable: everywhere} {
			r := netlink.Route{
				Dst:      ipNet(dst),
				Table:    table,
				Type:     unix.RTN_BLACKHOLE,
				Priority: fallbackMetric - 1,
				Protocol: routeProtocol,
			}
			if err := k.nl.RouteReplace(&r); err != nil {
				return fmt.Errorf("hold the traffic to %s: %w", dst, err)
			}

			want.held = append(want.held, r)
		}
	}

	return nil
}
