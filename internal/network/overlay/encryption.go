package overlay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/overhead"
	"shoal.dev/shoal/internal/network/sockets"
	"shoal.dev/shoal/internal/network/wireguard"
)

// encryption holds the WireGuard namespace, whose only exit is a WireGuard interface. It exists while the host is on
// an encrypted overlay network or an encrypted routing mesh, or one that is about to be.
//
// The VXLAN devices of those networks are created in this namespace, so their packets leave the host encrypted or not
// at all, whatever happens to rules, routes or processes. Plaintext that the host receives cannot get in.
type encryption struct {
	keys *wireguard.Keys
	path string // of the namespace
	link wireguard.Link
	// inKernel reports whether the kernel has WireGuard. The result is cached, since probing searches for a module.
	inKernel func() bool
	status   atomic.Pointer[encryptionStatus] // never nil; read without Kernel.mu, which can be held for long
	changed  chan struct{}                    // wakes retryHandshakes after peers or keys change
	pulses   pulser

	// Kernel.mu guards the fields below.
	ns    *netns.Namespace // nil while the namespace is not open
	nl    *netns.Handle
	peers []network.Peer // as last applied
	ways  natWays        // likewise
	relay relayState
}

// encryptionStatus holds the result of the last attempt to set up WireGuard.
type encryptionStatus struct {
	up       bool
	err      error
	failedAt time.Time
}

// wireGuardSubnet contains the nodes' addresses inside the WireGuard namespace. They have no meaning outside it.
var wireGuardSubnet = netip.MustParsePrefix("10.0.0.0/8")

// encryptionBackoff is how long the host keeps reporting a WireGuard failure. Until it expires, managers assign the
// host no tasks on encrypted networks.
const encryptionBackoff = time.Minute

// handshakeRetryInterval is long enough for many round trips, yet barely delays a waiting connection.
const handshakeRetryInterval = 250 * time.Millisecond

// initEncryption loads or generates the host's WireGuard keys. It does not change the kernel.
func (k *Kernel) initEncryption() (err error) {
	k.enc.status.Store(&encryptionStatus{})
	k.enc.changed = make(chan struct{}, 1)
	k.enc.pulses.wake = make(chan struct{}, 1)
	k.enc.inKernel = sync.OnceValue(func() bool {
		return k.host.Do(func() error { _, err := netlink.GenlFamilyGet("wireguard"); return err }) == nil
	})

	k.enc.path = filepath.Join(k.cfg.NetnsDir, "encrypted")
	k.enc.link.Name = wireguard.NameFor(k.cfg.NetnsDir)

	k.enc.keys, err = wireguard.LoadKeys(k.cfg.StateDir, k.cfg.OnDamage)
	return err
}

// WireGuardIdentity returns the host's WireGuard public key and port. An error means that the host cannot encrypt.
func (k *Kernel) WireGuardIdentity() (network.WireGuardIdentity, error) {
	self := network.WireGuardIdentity{Key: k.enc.keys.Public(), Port: k.cfg.EncryptedPort}
	switch status := k.enc.status.Load(); {
	case status.err != nil && time.Since(status.failedAt) < encryptionBackoff:
		return self, status.err
	case status.up || netns.Exists(k.enc.path): // the port is ours, perhaps since before a restart
		return self, nil
	}

	if err := k.checkWireGuardSupport(); err != nil {
		return self, err
	}

	return self, k.waitUDPPortFree(context.Background(), self.Port)
}

// RenewKey generates a new WireGuard key pair. The host and its peers switch to it when the desired state names it.
func (k *Kernel) RenewKey() error { return k.enc.keys.Renew() }

// checkWireGuardSupport returns an error if WireGuard is available neither in the kernel nor in user space.
func (k *Kernel) checkWireGuardSupport() error {
	if _, err := os.Stat("/sys/module/wireguard"); err == nil {
		return nil
	}

	_, deviceErr := os.Stat("/dev/net/tun")
	_, programErr := os.Stat(k.cfg.Encrypter)
	if deviceErr == nil && programErr == nil {
		return nil
	}
	if k.enc.inKernel() {
		return nil
	}

	return fmt.Errorf("the kernel has no WireGuard, and the userspace fallback is unavailable: %w",
		cmp.Or(programErr, deviceErr))
}

// checkUDPPortFree returns an error that names the port's owner if it is in use in the calling thread's namespace.
func checkUDPPortFree(port uint16) error {
	c, err := net.ListenUDP("udp", &net.UDPAddr{Port: int(port)})
	if err == nil {
		return c.Close()
	}

	owner, _ := sockets.Owner("udp", netip.IPv4Unspecified(), port)
	return fmt.Errorf(
		"port %d/udp is in use by %s: free it, or choose another one with \"encrypted-port\" in daemon.json",
		port, cmp.Or(owner, "the kernel or a container"))
}

// waitUDPPortFree waits up to 300 ms for port. It is bound for a moment while another caller tests it, and after its
// process has been told to end.
func (k *Kernel) waitUDPPortFree(ctx context.Context, port uint16) (err error) {
	for range 30 {
		err = k.host.Do(func() error { return checkUDPPortFree(port) })
		if err == nil {
			return nil
		}

		if wait.Sleep(ctx, 10*time.Millisecond) != nil {
			return ctx.Err()
		}
	}

	return err
}

// encryptedNetworks returns the peers, including this host, of each network that needs WireGuard, by network ID.
func (k *Kernel) encryptedNetworks() map[string][]network.Peer {
	all := map[string][]network.Peer{}
	if k.want.SelfIndex() >= 0 && k.want.Ingress.NeedsWireGuard() {
		for _, n := range k.want.Ingress.Nodes {
			all[network.MeshNetwork] = append(all[network.MeshNetwork], n.Peer())
		}
	}

	for _, o := range k.want.Overlays {
		if o.NeedsWireGuard() {
			all[o.ID] = o.Peers
		}
	}

	return all
}

// wireGuardPeers returns the nodes that share an encrypted network with this host, including itself, sorted by ID.
func (k *Kernel) wireGuardPeers() []network.Peer {
	all := map[string]network.Peer{}
	for _, peers := range k.encryptedNetworks() {
		for _, p := range peers {
			if p.WireGuard.Key != "" { // a network that is still plain may have nodes without one
				all[p.NodeID] = p
			}
		}
	}

	return slices.SortedFunc(maps.Values(all), func(a, b network.Peer) int { return cmp.Compare(a.NodeID, b.NodeID) })
}

// applyEncryption configures WireGuard for the desired encrypted networks. Unless full is set, it does nothing if the
// peers are unchanged. It stores a failure in k.encryptErr instead of returning it, so that unencrypted networks
// still get applied. The caller must hold k.mu.
func (k *Kernel) applyEncryption(ctx context.Context, full bool) error {
	k.transports = map[netip.Addr]transport{}
	enc := &k.enc
	peers := k.wireGuardPeers()
	if len(peers) == 0 {
		k.encryptErr = nil
		return nil
	}

	ways := planWays(*k.want)
	if !slices.Equal(enc.peers, peers) || !enc.ways.equal(ways) {
		enc.peers = nil
	} else if !full {
		return nil
	}

	err := k.ensureEncryption(ctx, peers, ways)
	if err != nil && errors.Is(ctx.Err(), context.Canceled) {
		return err // interrupted by another caller; the host is not at fault, and unchanged peers are still there
	}

	k.encryptErr = err
	if err == nil {
		enc.peers, enc.ways = peers, ways
		enc.pulses.setTargets(ways.pulseTargets(peers))
		enc.status.Store(&encryptionStatus{up: true})
		return nil
	}

	if prev := enc.status.Load().err; prev == nil || prev.Error() != err.Error() {
		k.cfg.Log.Error("encrypted networks do not work on this host", "error", err)
	}

	enc.peers = nil
	enc.status.Store(&encryptionStatus{err: err, failedAt: time.Now()})
	return nil
}

// ensureEncryption creates or repairs the WireGuard namespace and its interface, address, peers and route.
func (k *Kernel) ensureEncryption(ctx context.Context, peers []network.Peer, ways natWays) error {
	i := slices.IndexFunc(peers, func(p network.Peer) bool { return p.NodeID == k.want.Self })
	if i < 0 {
		return errors.New("the swarm does not know this host's key yet")
	}

	self := peers[i]
	enc := &k.enc
	want := wireguard.Settings{Port: self.WireGuard.Port, Peers: ways.wireGuardPeers(self, peers)}
	var known bool
	want.Private, known = enc.keys.Private(self.WireGuard.Key)
	if !known {
		return errors.New("the swarm has an outdated key for this host: the new key is being announced")
	}

	if err := k.openEncryption(); err != nil {
		return err
	}

	l, err := k.ensureWireGuardLink(ctx, want.Port)
	if err != nil {
		return err
	}

	tr, err := k.transportFor(true, self)
	if err != nil {
		return err
	}

	if mtu := tr.mtu + overhead.VXLAN; l.Attrs().MTU != mtu {
		k.recordChange("MTU of %s", enc.link.Name)
		if err := enc.nl.LinkSetMTU(l, mtu); err != nil {
			return fmt.Errorf("MTU of %s: %w", enc.link.Name, err)
		}
	}

	addr := netip.PrefixFrom(wireGuardAddr(self), wireGuardSubnet.Bits())
	if err := k.ensureWireGuardAddrs(l, append(ways.trialAddrs(), addr)); err != nil {
		return fmt.Errorf("address of %s: %w", enc.link.Name, err)
	}

	if err := k.ensureRelay(ways.relayed); err != nil {
		return fmt.Errorf("relay for nodes behind NAT: %w", err)
	}

	var changed []string
	err = enc.ns.Do(func() (err error) {
		changed, err = enc.link.Apply(ctx, want)
		return err
	})
	for _, what := range changed {
		k.recordChange("WireGuard's %s", what)
	}

	if len(changed) > 0 {
		wait.Wake(enc.changed)
	}

	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return errors.Join(err, enc.link.Stop()) // shoal-wireguard hangs; the next reconcile restarts it
	}
	if err != nil {
		return err
	}

	if l.Attrs().Flags&net.FlagUp == 0 {
		k.recordChange("state of %s", enc.link.Name)
		if err := enc.nl.LinkSetUp(l); err != nil {
			return err
		}
	}

	routes, err := enc.nl.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{
		LinkIndex: l.Attrs().Index,
		Dst:       ipNet(wireGuardSubnet),
	}, netlink.RT_FILTER_OIF|netlink.RT_FILTER_DST)
	if err != nil || len(routes) > 0 {
		return err
	}

	k.recordChange("route %s by %s", wireGuardSubnet, enc.link.Name)
	return addConnectedRoute(enc.nl, l, addr)
}

// retryHandshakes runs until ctx is done. After each WireGuard change it retries handshakes while any are pending;
// see [wireguard.Link.RetryHandshakes].
func (k *Kernel) retryHandshakes(ctx context.Context) {
	pending := false
	for {
		if !pending {
			select {
			case <-k.enc.changed:
			case <-ctx.Done():
				return
			}
		}

		if wait.Sleep(ctx, handshakeRetryInterval) != nil {
			return
		}

		k.mu.Lock()
		pending = false
		if ns := k.enc.ns; ns != nil {
			err := ns.Do(func() (err error) {
				pending, err = k.enc.link.RetryHandshakes(ctx)
				return err
			})
			if err != nil && ctx.Err() == nil {
				k.cfg.Log.Debug("cannot retry WireGuard handshakes", "error", err) // the next reconcile repairs it
			}
		}
		k.mu.Unlock()
	}
}

// ensureWireGuardAddrs makes addrs the only IPv4 addresses of the WireGuard interface.
func (k *Kernel) ensureWireGuardAddrs(l netlink.Link, addrs []netip.Prefix) error {
	nl := k.enc.nl
	have, err := nl.AddrList(l, netlink.FAMILY_V4)
	isStray := func(a netlink.Addr) bool { return !slices.Contains(addrs, prefixOf(a.IPNet)) }
	if err != nil || len(have) == len(addrs) && !slices.ContainsFunc(have, isStray) {
		return err
	}

	k.recordChange("address of %s", l.Attrs().Name)
	for _, a := range have {
		if err := nl.AddrDel(l, &a); err != nil {
			return err
		}
	}

	for _, a := range addrs {
		if err := nl.AddrReplace(l, &netlink.Addr{IPNet: ipNet(a)}); err != nil {
			return err
		}
	}
	return nil
}

// wireGuardAddr returns a node's address in wireGuardSubnet, derived from its node index.
func wireGuardAddr(p network.Peer) netip.Addr {
	a := wireGuardSubnet.Addr().As4()
	a[2], a[3] = byte(p.WireGuard.Index>>8), byte(p.WireGuard.Index)
	return netip.AddrFrom4(a)
}

// openEncryption opens the WireGuard namespace, creating it if necessary.
func (k *Kernel) openEncryption() error {
	enc := &k.enc
	if enc.ns != nil && netns.Exists(enc.path) {
		return nil
	}

	k.closeEncryption()
	if !netns.Exists(enc.path) {
		k.recordChange("namespace of encrypted networks")
		if err := netns.Create(enc.path, initTunnelNamespace); err != nil {
			return err
		}
	}

	ns, err := netns.Open(enc.path)
	if err != nil {
		return err
	}

	enc.nl, err = ns.Netlink(unix.NETLINK_ROUTE)
	if err != nil {
		return errors.Join(err, ns.Close())
	}

	enc.ns = ns
	return nil
}

// ensureWireGuardLink returns the WireGuard interface, creating it if necessary. If the kernel has no WireGuard, it
// starts shoal-wireguard.
func (k *Kernel) ensureWireGuardLink(ctx context.Context, port uint16) (netlink.Link, error) {
	enc := &k.enc
	l, err := enc.nl.LinkByName(enc.link.Name)
	if err == nil && (l.Type() == "wireguard" || enc.link.Running()) {
		return l, nil
	}

	if err == nil {
		err = enc.nl.LinkDel(l)
	}

	if err != nil && !isLinkNotFound(err) {
		return nil, err
	}
	if err := enc.link.Stop(); err != nil { // the process may hang, or have lost its interface
		return nil, err
	}
	if err := k.waitUDPPortFree(ctx, port); err != nil {
		return nil, err
	}

	k.recordChange("WireGuard interface %s", enc.link.Name)

	// Create the interface on the host and then move it: its UDP socket stays in the namespace where it was created.
	dev := &netlink.Wireguard{LinkAttrs: netlink.LinkAttrs{Name: enc.link.Name, TxQLen: -1}}
	err = k.nl.LinkAdd(dev)
	switch {
	case err == nil:
		created, err := k.nl.LinkByName(enc.link.Name)
		if err != nil {
			return nil, err
		}
		if err := k.nl.LinkSetNsFd(created, enc.ns.FD()); err != nil {
			return nil, errors.Join(err, k.nl.LinkDel(created))
		}
	case errors.Is(err, unix.EOPNOTSUPP):
		if err := k.host.Do(func() error { return enc.link.Start(ctx, k.cfg.Encrypter, enc.path) }); err != nil {
			return nil, fmt.Errorf("the kernel has no WireGuard, and the userspace fallback failed to start: %w", err)
		}
	default:
		return nil, fmt.Errorf("create WireGuard interface %s: %w", enc.link.Name, err)
	}

	return enc.nl.LinkByName(enc.link.Name)
}

// removeUnusedEncryption removes the WireGuard namespace if no network needs it. shoal-wireguard exits when its
// interface is deleted.
func (k *Kernel) removeUnusedEncryption() error {
	enc := &k.enc
	if !netns.Exists(enc.path) || k.want != nil && len(k.wireGuardPeers()) > 0 {
		return nil
	}
	if err := k.openEncryption(); err != nil {
		return err
	}

	l, err := enc.nl.LinkByName(enc.link.Name)
	if err == nil {
		err = enc.nl.LinkDel(l)
	}

	if err != nil && !isLinkNotFound(err) {
		return err
	}

	k.closeEncryption()
	if enc.status.Load().up {
		enc.status.Store(&encryptionStatus{})
	}

	return netns.Remove(enc.path)
}

func (k *Kernel) closeEncryption() {
	enc := &k.enc
	if enc.ns != nil {
		enc.nl.Close()
		_ = enc.ns.Close()
	}
	enc.ns, enc.peers, enc.relay = nil, nil, relayState{}
	enc.pulses.setTargets(nil)
}

// encryptionFindings lists the encrypted networks that do not work on this host, or else their unresponsive peers.
func (k *Kernel) encryptionFindings(ctx context.Context) (out []network.Finding) {
	enc := &k.enc
	if k.want == nil || len(k.wireGuardPeers()) == 0 {
		return nil
	}

	all := k.encryptedNetworks()
	networks := slices.Sorted(maps.Keys(all))
	if k.encryptErr != nil {
		for _, id := range networks {
			what := fmt.Sprintf("the node cannot encrypt: %v", k.encryptErr)
			out = append(out, network.Finding{Network: id, What: what})
		}

		return out
	}

	var unresponsive []string
	err := enc.ns.Do(func() (err error) {
		unresponsive, err = enc.link.UnresponsivePeers(ctx)
		return err
	})
	if err != nil {
		return []network.Finding{{What: "WireGuard: " + err.Error()}}
	}

	for _, id := range networks {
		for _, p := range all[id] {
			if slices.Contains(unresponsive, p.WireGuard.Key) && enc.ways.byNode[p.NodeID].via == "" {
				out = append(out, network.Finding{
					Network: id,
					Node:    p.NodeID,
					What: fmt.Sprintf("node %s at %s does not answer: is %d/udp open between the nodes?",
						p.NodeID, p.Underlay, p.WireGuard.Port),
				})
			}
		}
	}

	return out
}

// checkUsable returns an error if containers must not join an overlay network because the host cannot encrypt it.
func (s *segmentSet) checkUsable(id string) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if err := s.encryptErrs[id]; err != nil {
		return errdefs.ErrFailedPrecondition.WithMessage(
			"the network is encrypted, which does not work on this node: " + err.Error())
	}
	return nil
}

func (s *segmentSet) setEncryptErr(id string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.encryptErrs == nil {
		s.encryptErrs = map[string]error{}
	}
	s.encryptErrs[id] = err
}
