package overlay

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"slices"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/vishvananda/netlink"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/local"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/virtual"
)

// applyOverlays brings the host's parts of the swarm's networks to what is desired: first what leads to new addresses,
// then the services' virtual addresses in the containers, then what nothing leads to any more. With check, everything is
// compared with the kernel, else what differs from the last time is changed. k.mu is held.
func (k *Kernel) applyOverlays(ctx context.Context, full bool) error {
	var errs []error
	wanted := map[string]bool{}
	for _, o := range k.want.Overlays {
		if err := ctx.Err(); err != nil {
			return err
		}

		wanted[o.ID] = true
		if o.Encrypted {
			// Without encryption there is no network, and containers are refused; the host's others are not held up.
			if k.segments.setEncryptErr(o.ID, k.encryptErr); k.encryptErr != nil {
				errs = append(errs, k.sandboxes.registerOverlay(o))
				continue
			}
		}

		if err := k.applyOverlay(o, full); err != nil {
			errs = append(errs, fmt.Errorf("network %s: %w", o.Name, err))
		}
	}

	for _, seg := range k.segments.all() {
		if !wanted[seg.id] {
			errs = append(errs, k.removeUnusedSegment(seg))
		}
	}

	for _, n := range k.sandboxes.overlayNetworks() {
		if !wanted[n.ID] && k.segments.get(n.ID) == nil { // it never got as far
			_, err := k.sandboxes.unregisterOverlay(n.ID)
			errs = append(errs, err)
		}
	}

	errs = append(errs, k.removeUnusedEncryption())
	return errors.Join(errs...)
}

func (k *Kernel) applyOverlay(o *network.Overlay, full bool) error {
	defer k.attributeChangesTo(o.ID)()
	seg := k.segments.get(o.ID)
	if seg != nil && !full {
		if old, _ := seg.lastApplied(); old != nil && old.Equal(o) {
			return nil
		}
	}

	i := slices.IndexFunc(o.Peers, func(p network.Peer) bool { return p.NodeID == k.want.Self })
	if i < 0 {
		return errdefs.ErrUnavailable.WithMessage("the swarm knows no address for tunnels to this node yet")
	}
	if err := k.sandboxes.registerOverlay(o); err != nil {
		return err
	}

	if seg == nil {
		var err error
		if seg, err = k.openSegment(o.ID); err != nil {
			return err
		}

		k.segments.mu.Lock()
		k.segments.byID[o.ID] = seg
		k.segments.mu.Unlock()
	}

	seg.mu.Lock()
	have := seg.neighbors
	seg.neighbors = nil // until all is done
	seg.mu.Unlock()
	reread := have == nil || full
	links, err := seg.readLinks(reread)
	if err != nil {
		return err
	}

	mtu, reset, err := k.ensureSegmentLinks(seg, o, o.Peers[i], links)
	if err != nil {
		return err
	}

	if reset {
		if links, err = seg.readLinks(true); err != nil {
			return err
		}
	}

	tunnel := links[segmentTunnel].Attrs().Index
	if reread || reset {
		if have, err = seg.readNeighbors(tunnel); err != nil {
			return err
		}
	} else {
		links = nil
	}

	want := remoteNeighbors(o, k.want.Self)
	if err := seg.addNeighbors(tunnel, have, want, k.recordChange); err != nil {
		return err
	}

	seg.mu.Lock()
	same := seg.overlay == o
	if seg.mtu = mtu; !same {
		seg.overlay, seg.vips, seg.names = o, virtual.Arrange(seg.vips, o.VIPs), dnsNamesOf(o)
	}
	seg.mu.Unlock()

	if !same {
		k.sandboxes.rebuildDNS()
	}

	if err := k.sandboxes.updateAttached(o.ID, links, k.recordChange); err != nil {
		return err
	}

	if full {
		if err := seg.repairAntiSpoofRules(k.recordChange); err != nil {
			return err
		}
	}

	if err := seg.pruneNeighbors(tunnel, have, want, k.recordChange); err != nil {
		return err
	}

	seg.mu.Lock()
	seg.neighbors = want
	seg.mu.Unlock()
	return nil
}

// removeUnusedSegment removes the host's part of a network that it needs no more, once the last container has left it.
func (k *Kernel) removeUnusedSegment(seg *segment) error {
	gone, err := k.sandboxes.unregisterOverlay(seg.id)
	if err != nil || !gone {
		return err
	}

	k.segments.mu.Lock()
	delete(k.segments.byID, seg.id)
	k.segments.mu.Unlock()
	k.sandboxes.rebuildDNS()
	seg.close()
	return netns.Remove(seg.path)
}

func (set *sandboxSet) rebuildDNS() {
	set.mu.Lock()
	defer set.mu.Unlock()
	set.rebuildDNSLocked()
}

// loadSegments finds the parts of networks that are there from before a restart.
func (k *Kernel) loadSegments() error {
	k.segments.byID = map[string]*segment{}
	for _, n := range k.sandboxes.overlayNetworks() {
		if !netns.Exists(k.segmentPath(n.ID)) {
			continue // the host was restarted
		}

		seg, err := k.openSegment(n.ID)
		if err != nil {
			return fmt.Errorf("network %s: %w", n.Name, err)
		}

		k.segments.byID[n.ID] = seg
	}

	return nil
}

// removeAllSegments removes every network of the swarm.
func (k *Kernel) removeAllSegments() error {
	var errs []error
	for _, seg := range k.segments.all() {
		seg.close()
		errs = append(errs, netns.Remove(seg.path))
	}

	k.segments.mu.Lock()
	defer k.segments.mu.Unlock()
	k.segments.byID = map[string]*segment{}
	return errors.Join(errs...)
}

// registerOverlay takes a network of the swarm into the book, and writes it down: after a restart its containers are found on
// it before any manager says so.
func (set *sandboxSet) registerOverlay(o *network.Overlay) error {
	n := local.FromOverlay(o)
	set.mu.Lock()
	defer set.mu.Unlock()
	if _, err := os.Stat(set.networkFile(n.ID)); errors.Is(err, fs.ErrNotExist) {
		if err := writeJSON(set.networkFile(n.ID), n); err != nil {
			return err
		}
	}

	set.networks.PutOverlay(n)
	return nil
}

// unregisterOverlay takes it out, unless a container is on it.
func (set *sandboxSet) unregisterOverlay(id string) (bool, error) {
	set.mu.Lock()
	defer set.mu.Unlock()
	if !set.networks.RemoveOverlay(id) {
		return false, nil
	}
	if err := os.Remove(set.networkFile(id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}

	return true, nil
}

// overlayNetworks are the networks of the swarm that the book has.
func (set *sandboxSet) overlayNetworks() []local.Network {
	set.mu.Lock()
	defer set.mu.Unlock()
	var out []local.Network
	for _, n := range set.networks.All() {
		if n.IsOverlay() {
			out = append(out, n)
		}
	}

	return out
}

// updateAttached brings the containers on a network to what it is now: the virtual addresses, and with the links of the network's part
// also their interfaces, which go with one that is made anew.
func (set *sandboxSet) updateAttached(networkID string, links linkMap, record func(string, ...any)) error {
	set.mu.Lock()
	var attached []*sandbox
	for _, sb := range set.byID {
		if sb.endpointOn(networkID) != nil {
			attached = append(attached, sb)
		}
	}
	set.mu.Unlock()

	errs := make([]error, len(attached))
	var recordMu sync.Mutex
	recordSafely := func(format string, args ...any) {
		recordMu.Lock()
		defer recordMu.Unlock()
		record(format, args...)
	}
	var group errgroup.Group
	group.SetLimit(maxParallelUpdates)
	for i, sb := range attached {
		group.Go(func() error {
			errs[i] = set.updateSandbox(sb, networkID, links, recordSafely)
			return nil // the others are revised all the same
		})
	}

	_ = group.Wait()
	return errors.Join(errs...)
}

// maxParallelUpdates is how many containers are brought to a change at a time. Each waits for the kernel, some 15 ms, more than it
// computes.
const maxParallelUpdates = 32

func (set *sandboxSet) updateSandbox(sb *sandbox, networkID string, links linkMap, record func(string, ...any)) error {
	sb.mu.Lock()
	defer sb.mu.Unlock()
	ep := sb.endpointOn(networkID)
	if ep == nil || !netns.Exists(set.netnsPath(sb)) {
		return nil
	}
	if links == nil || links.isAttached(ep) {
		return set.applyVIPs(sb)
	}

	record("network of container %s", sb.ID)
	return set.ensureSandbox(sb)
}

// ensureOverlayEndpoint makes whatever is missing of an endpoint on a network of the swarm. x is locked.
func (set *sandboxSet) ensureOverlayEndpoint(sb *sandbox, ep *endpoint, ns *netns.Namespace, nl *netlink.Handle) error {
	seg := set.segments.get(ep.NetworkID)
	if seg == nil {
		return errdefs.ErrUnavailable.WithMessage("it is not on this node yet")
	}

	_, mtu := seg.lastApplied()
	if mtu == 0 {
		mtu = seg.currentMTU() // after a restart, until a manager says more
	}

	iface, err := nl.LinkByName(ep.Inside)
	if isLinkNotFound(err) {
		if old, err := seg.nl.LinkByName(ep.Outside); err == nil {
			if err := seg.nl.LinkDel(old); err != nil {
				return err
			}
		}

		v := netlink.NewVeth(netlink.LinkAttrs{Name: ep.Outside, MTU: mtu, TxQLen: -1})
		v.PeerName, v.PeerHardwareAddr, v.PeerNamespace, v.PeerMTU = ep.Inside, net.HardwareAddr(ep.MAC), netlink.NsFd(ns.FD()), uint32(mtu)
		if err = seg.nl.LinkAdd(v); err == nil {
			iface, err = nl.LinkByName(ep.Inside)
		}
	}
	if err != nil {
		return err
	}

	bridge, err := seg.nl.LinkByName(segmentBridge)
	if err != nil {
		return fmt.Errorf("bridge: %w", err)
	}

	port, err := seg.nl.LinkByName(ep.Outside)
	if isLinkNotFound(err) { // its namespace was made anew: so must be the pair
		if err := nl.LinkDel(iface); err != nil {
			return err
		}

		return set.ensureOverlayEndpoint(sb, ep, ns, nl)
	}
	if err != nil {
		return err
	}

	if port.Attrs().MasterIndex != bridge.Attrs().Index {
		if err := seg.nl.LinkSetMaster(port, bridge); err != nil {
			return err
		}
	}

	if err := seg.restrictSource(ep); err != nil {
		return err
	}
	if err := seg.nl.LinkSetUp(port); err != nil {
		return err
	}

	return set.configureInterface(sb, ep, ns, nl, iface)
}

// applyVIPs gives the container the virtual addresses of the services on its networks. x is locked.
func (set *sandboxSet) applyVIPs(sb *sandbox) error {
	var vips []network.VIP
	known := false
	for _, ep := range sb.Endpoints {
		if !ep.net.IsOverlay() {
			continue
		}

		if seg := set.segments.get(ep.NetworkID); seg != nil {
			seg.mu.Lock()
			known = known || seg.overlay != nil
			vips = append(vips, seg.vips...)
			seg.mu.Unlock()
		}
	}

	if !known { // of before a restart, until a manager says more
		return nil
	}

	slices.SortFunc(vips, func(a, b network.VIP) int { return a.Addr.Compare(b.Addr) })
	if sb.vipsApplied && slices.EqualFunc(sb.vips, vips, network.VIP.Equal) {
		return nil
	}

	ns, err := netns.Open(set.netnsPath(sb))
	if err != nil {
		return err
	}
	defer ns.Close()

	write := func() error { return virtual.Apply(ns, vips) }
	if sb.vipsApplied {
		write = func() error { return virtual.Change(ns, sb.vips, vips) }
	}

	if err := sb.writeRules(ns, write); err != nil {
		return fmt.Errorf("virtual addresses of container %s: %w", sb.ID, err)
	}

	sb.vips, sb.vipsApplied = vips, true
	return nil
}
