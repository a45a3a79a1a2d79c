package overlay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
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

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/overhead"
	"shoal.dev/shoal/internal/network/sockets"
	"shoal.dev/shoal/internal/network/wireguard"
)

// cipher carries encrypted networks, and the routing mesh if it is one, to other nodes: a network namespace whose only way out is a WireGuard interface. The
// tunnels of these networks are made in it, so what they send leaves the host encrypted or not at all, whatever becomes of
// rules, routes and programs; and nothing that the host receives gets into it. It is there while the host is on such a
// network.
type cipher struct {
	keys *wireguard.Keys
	path string // of the namespace
	link wireguard.Link
	// inKernel says whether the kernel has WireGuard. It is asked once, because it looks for a module.
	inKernel func() bool
	now      atomic.Pointer[cipherState] // never nil; Seal reads it without Kernel.mu, which may be held for long
	changed  chan struct{}               // holds one if nodes or keys have changed since somebody looked

	// Kernel.mu guards what follows.
	space *netns.Namespace // nil while there is none
	nl    *netlink.Handle
	have  []network.Peer
}

// cipherState is how a cipher is.
type cipherState struct {
	up     bool
	failed error // why it does not work, and when that was found
	when   time.Time
}

// cipherSubnet has the addresses of nodes in the namespace, by their index. They mean nothing elsewhere.
var cipherSubnet = netip.MustParsePrefix("10.0.0.0/8")

// failureCounts is how long nobody sends the host tasks on encrypted networks after it could not do its part. Then it may
// try again.
const failureCounts = time.Minute

// greetAgain is after what time nodes are greeted again that did not answer: many round trips, and little for a connection.
const greetAgain = 250 * time.Millisecond

func (k *Kernel) keysFile() string { return filepath.Join(k.cfg.StateDir, "wireguard.json") }

func (k *Kernel) loadCipher() (err error) {
	k.cipher.now.Store(&cipherState{})
	k.cipher.changed = make(chan struct{}, 1)
	k.cipher.inKernel = sync.OnceValue(func() bool {
		return k.host.Do(func() error { _, err := netlink.GenlFamilyGet("wireguard"); return err }) == nil
	})
	h := fnv.New32a()
	h.Write([]byte(k.cfg.NetnsDir)) // a hash.Hash never fails
	k.cipher.path = filepath.Join(k.cfg.NetnsDir, "encrypted")
	k.cipher.link.Name = fmt.Sprintf("shoal-%08x", h.Sum32()) // several hosts of a test are one machine
	k.cipher.keys, err = wireguard.LoadKeys(k.keysFile())
	return err
}

// Seal is how others encrypt for this host, or why they cannot.
func (k *Kernel) Seal() (network.Seal, error) {
	s := network.Seal{Key: k.cipher.keys.Public(), Port: k.cfg.EncryptedPort}
	switch now := k.cipher.now.Load(); {
	case now.failed != nil && time.Since(now.when) < failureCounts:
		return s, now.failed
	case now.up || netns.Exists(k.cipher.path): // also from before a restart: then the port is its own
		return s, nil
	}

	if err := k.mayEncrypt(); err != nil {
		return s, err
	}

	return s, k.host.Do(func() error { return free(s.Port) })
}

// RenewKey gives the host another key pair. Others are told, and use it from the moment in which the host does.
func (k *Kernel) RenewKey() error { return k.cipher.keys.Renew() }

// mayEncrypt says what is missing for encrypted networks.
func (k *Kernel) mayEncrypt() error {
	if _, err := os.Stat("/sys/module/wireguard"); err == nil {
		return nil
	}

	_, device := os.Stat("/dev/net/tun")
	_, program := os.Stat(k.cfg.Encrypter)
	if device == nil && program == nil {
		return nil
	}
	if k.cipher.inKernel() {
		return nil
	}

	return fmt.Errorf("the kernel has no WireGuard, and in user space it does not work: %w", cmp.Or(program, device))
}

// free says who has a UDP port of the namespace of the calling thread.
func free(port uint16) error {
	c, err := net.ListenUDP("udp", &net.UDPAddr{Port: int(port)})
	if err == nil {
		return c.Close()
	}
	owner, _ := sockets.Owner("udp", netip.IPv4Unspecified(), port)
	return fmt.Errorf("port %d/udp is in use by %s: free it, or choose another one by \"encrypted-port\" in daemon.json", port, cmp.Or(owner, "the kernel or a container"))
}

// freed waits a moment for the port: that of a program which has just ended is free a little later.
func (k *Kernel) freed(ctx context.Context, port uint16) (err error) {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for range 30 {
		if err = k.host.Do(func() error { return free(port) }); err == nil {
			return nil
		}

		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}

	return err
}

// encrypted are the nodes of each encrypted network that the host is on, itself among them, by the network's ID.
func (k *Kernel) encrypted() map[string][]network.Peer {
	all := map[string][]network.Peer{}
	if k.want.OnMesh() >= 0 && k.want.Ingress.Encrypted {
		for _, n := range k.want.Ingress.Nodes {
			all[network.MeshNetwork] = append(all[network.MeshNetwork], n.Peer())
		}
	}

	for _, o := range k.want.Overlays {
		if o.Encrypted {
			all[o.ID] = o.Peers
		}
	}

	return all
}

// partners are the nodes that the host shares encrypted networks with, itself among them, by ID.
func (k *Kernel) partners() []network.Peer {
	all := map[string]network.Peer{}
	for _, peers := range k.encrypted() {
		for _, p := range peers {
			all[p.NodeID] = p
		}
	}
	return slices.SortedFunc(maps.Values(all), func(a, b network.Peer) int { return cmp.Compare(a.NodeID, b.NodeID) })
}

// applyCipher brings the cipher to what the encrypted networks need. With check, it is compared with the kernel. What does not
// work is in k.sealed afterwards: the host's other networks are not held up by it. k.mu is held.
func (k *Kernel) applyCipher(ctx context.Context, check bool) error {
	k.ways = map[netip.Addr]way{}
	c, peers := &k.cipher, k.partners()
	if len(peers) == 0 {
		k.sealed = nil
		return nil
	}

	if !check && slices.Equal(c.have, peers) {
		return nil
	}

	c.have = nil
	err := k.ensureCipher(ctx, peers)
	if err != nil && errors.Is(ctx.Err(), context.Canceled) {
		return err // newer records are there: it says nothing about the host
	}

	if k.sealed = err; err == nil {
		c.have = peers
		c.now.Store(&cipherState{up: true})
		return nil
	}

	if was := c.now.Load().failed; was == nil || was.Error() != err.Error() {
		k.cfg.Log.Error("encrypted networks do not work on this host", "error", err)
	}

	c.now.Store(&cipherState{failed: err, when: time.Now()})
	return nil
}

func (k *Kernel) ensureCipher(ctx context.Context, peers []network.Peer) error {
	i := slices.IndexFunc(peers, func(p network.Peer) bool { return p.NodeID == k.want.Self })
	if i < 0 {
		return errors.New("the swarm does not know this host's key yet")
	}

	self, c := peers[i], &k.cipher
	want := wireguard.Settings{Port: self.Seal.Port}
	var known bool
	if want.Private, known = c.keys.Private(self.Seal.Key); !known {
		return errors.New("the swarm knows a key of this host that it does not have any more: it is being told the new one")
	}

	for _, p := range peers {
		if p.NodeID != self.NodeID {
			want.Peers = append(want.Peers, wireguard.Peer{
				Public:   p.Seal.Key,
				Endpoint: netip.AddrPortFrom(p.Underlay, p.Seal.Port),
				Addr:     sealedAddr(p),
			})
		}
	}

	if err := k.openCipher(); err != nil {
		return err
	}

	l, err := k.ensureWireGuard(ctx, want.Port)
	if err != nil {
		return err
	}

	w, err := k.wayOf(true, self)
	if err != nil {
		return err
	}

	if mtu := w.mtu + overhead.VXLAN; l.Attrs().MTU != mtu {
		k.note("MTU of %s", c.link.Name)
		if err := c.nl.LinkSetMTU(l, mtu); err != nil {
			return fmt.Errorf("MTU of %s: %w", c.link.Name, err)
		}
	}

	addr := netip.PrefixFrom(sealedAddr(self), cipherSubnet.Bits())
	if err := k.ensureSealedAddr(l, addr); err != nil {
		return fmt.Errorf("address of %s: %w", c.link.Name, err)
	}

	var changed []string
	err = c.space.Do(func() (err error) {
		changed, err = c.link.Apply(ctx, want)
		return err
	})
	for _, what := range changed {
		k.note("WireGuard's %s", what)
	}

	if len(changed) > 0 {
		select {
		case c.changed <- struct{}{}:
		default: // it is known already
		}
	}

	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return errors.Join(err, c.link.Stop()) // a program that hangs; the next look starts another
	}
	if err != nil {
		return err
	}

	if l.Attrs().Flags&net.FlagUp == 0 {
		k.note("state of %s", c.link.Name)
		if err := c.nl.LinkSetUp(l); err != nil {
			return err
		}
	}

	ways, err := c.nl.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{
		LinkIndex: l.Attrs().Index,
		Dst:       ipNet(cipherSubnet),
	}, netlink.RT_FILTER_OIF|netlink.RT_FILTER_DST)
	if err != nil || len(ways) > 0 {
		return err
	}

	k.note("route %s by %s", cipherSubnet, c.link.Name)
	return connected(c.nl, l, addr)
}

// greet has nodes greeted again after a change, until all have answered or ctx ends; see [wireguard.Link.Greet].
func (k *Kernel) greet(ctx context.Context) {
	for waiting := false; ; {
		if !waiting {
			select {
			case <-k.cipher.changed:
			case <-ctx.Done():
				return
			}
		}

		select {
		case <-time.After(greetAgain):
		case <-ctx.Done():
			return
		}

		k.mu.Lock()
		waiting = false
		if s := k.cipher.space; s != nil {
			err := s.Do(func() (err error) {
				waiting, err = k.cipher.link.Greet(ctx)
				return err
			})
			if err != nil && ctx.Err() == nil {
				k.cfg.Log.Debug("nodes are not greeted again", "error", err) // the next comparison repairs it
			}
		}
		k.mu.Unlock()
	}
}

// ensureSealedAddr gives the interface its one address.
func (k *Kernel) ensureSealedAddr(l netlink.Link, addr netip.Prefix) error {
	nl := k.cipher.nl
	have, err := nl.AddrList(l, netlink.FAMILY_V4)
	if err != nil || len(have) == 1 && prefixOf(have[0].IPNet) == addr {
		return err
	}

	k.note("address of %s", l.Attrs().Name)
	for _, a := range have {
		if err := nl.AddrDel(l, &a); err != nil {
			return err
		}
	}

	return nl.AddrReplace(l, &netlink.Addr{IPNet: ipNet(addr)})
}

// sealedAddr is a node's in the namespace.
func sealedAddr(p network.Peer) netip.Addr {
	a := cipherSubnet.Addr().As4()
	a[2], a[3] = byte(p.Seal.Index>>8), byte(p.Seal.Index)
	return netip.AddrFrom4(a)
}

// openCipher finds or makes the namespace.
func (k *Kernel) openCipher() error {
	c := &k.cipher
	if c.space != nil && netns.Exists(c.path) {
		return nil
	}

	k.closeCipher()
	if !netns.Exists(c.path) {
		k.note("namespace of encrypted networks")
		if err := netns.Create(c.path, setUpSegment); err != nil {
			return err
		}
	}

	s, err := netns.Open(c.path)
	if err != nil {
		return err
	}
	if c.nl, err = s.Netlink(unix.NETLINK_ROUTE); err != nil {
		return errors.Join(err, s.Close())
	}

	c.space = s
	return nil
}

// ensureWireGuard finds or makes the interface: the kernel's, or else that of the program.
func (k *Kernel) ensureWireGuard(ctx context.Context, port uint16) (netlink.Link, error) {
	c := &k.cipher
	l, err := c.nl.LinkByName(c.link.Name)
	if err == nil && (l.Type() == "wireguard" || c.link.Serves()) {
		return l, nil
	}

	if err == nil {
		err = c.nl.LinkDel(l)
	}

	if err != nil && !isNotFound(err) {
		return nil, err
	}
	if err := c.link.Stop(); err != nil { // one that hangs, or has lost its interface
		return nil, err
	}
	if err := k.freed(ctx, port); err != nil {
		return nil, err
	}

	k.note("WireGuard interface %s", c.link.Name)
	// Its packets are sent and received where it is made.
	dev := &netlink.Wireguard{LinkAttrs: netlink.LinkAttrs{Name: c.link.Name, TxQLen: -1}}
	err = k.nl.LinkAdd(dev)
	switch {
	case err == nil:
		made, err := k.nl.LinkByName(c.link.Name)
		if err != nil {
			return nil, err
		}
		if err := k.nl.LinkSetNsFd(made, c.space.FD()); err != nil {
			return nil, errors.Join(err, k.nl.LinkDel(made))
		}
	case errors.Is(err, unix.EOPNOTSUPP):
		if err := k.host.Do(func() error { return c.link.Start(ctx, k.cfg.Encrypter, c.path) }); err != nil {
			return nil, fmt.Errorf("the kernel has no WireGuard, and in user space it does not start: %w", err)
		}
	default:
		return nil, fmt.Errorf("make the WireGuard interface %s: %w", c.link.Name, err)
	}

	return c.nl.LinkByName(c.link.Name)
}

// dropCipher removes it if no network needs it. The program ends with its interface.
func (k *Kernel) dropCipher() error {
	c := &k.cipher
	if !netns.Exists(c.path) || k.want != nil && len(k.partners()) > 0 {
		return nil
	}
	if err := k.openCipher(); err != nil {
		return err
	}

	l, err := c.nl.LinkByName(c.link.Name)
	if err == nil {
		err = c.nl.LinkDel(l)
	}

	if err != nil && !isNotFound(err) {
		return err
	}

	k.closeCipher()
	if c.now.Load().up {
		c.now.Store(&cipherState{})
	}

	return netns.Remove(c.path)
}

func (k *Kernel) closeCipher() {
	c := &k.cipher
	if c.space != nil {
		c.nl.Close()
		_ = c.space.Close()
	}
	c.space, c.have = nil, nil
}

// way is what the tunnels of a network are made of.
type way struct {
	nl    *netlink.Handle // of the namespace that their packets leave by
	mtu   int             // that they leave to containers
	local net.IP          // where they come from; nil leaves it to the kernel
}

// wayOf is the way of encrypted networks, or of others.
func (k *Kernel) wayOf(encrypted bool, self network.Peer) (w way, err error) {
	w, known := k.ways[self.Underlay]
	if !known {
		w.nl = k.nl
		if w.mtu, w.local, err = k.underlay(self.Underlay); err != nil {
			return w, err
		}

		k.ways[self.Underlay] = w
	}

	if encrypted {
		w.nl, w.local = k.cipher.nl, sealedAddr(self).AsSlice()
	}

	w.mtu -= overhead.Of(self.Underlay, encrypted)
	return w, nil
}

// end is where tunnels of encrypted networks, or of others, to a node go.
func end(encrypted bool, p network.Peer) netip.Addr {
	if encrypted {
		return sealedAddr(p)
	}
	return p.Underlay
}

// unheard are the encrypted networks that the host cannot be on, and the nodes of others that do not answer.
func (k *Kernel) unheard(ctx context.Context) (out []network.Finding) {
	c := &k.cipher
	if k.want == nil || len(k.partners()) == 0 {
		return nil
	}

	all := k.encrypted()
	networks := slices.Sorted(maps.Keys(all))
	if k.sealed != nil {
		for _, id := range networks {
			out = append(out, network.Finding{Network: id, What: fmt.Sprintf("the node cannot encrypt: %v", k.sealed)})
		}

		return out
	}

	var silent []string
	err := c.space.Do(func() (err error) {
		silent, err = c.link.Silent(ctx)
		return err
	})
	if err != nil {
		return []network.Finding{{What: "WireGuard: " + err.Error()}}
	}

	for _, id := range networks {
		for _, p := range all[id] {
			if slices.Contains(silent, p.Seal.Key) {
				out = append(out, network.Finding{
					Network: id,
					Node:    p.NodeID,
					What:    fmt.Sprintf("node %s at %s does not answer: is %d/udp open between the nodes?", p.NodeID, p.Underlay, p.Seal.Port),
				})
			}
		}
	}

	return out
}

// refusal is why no container of the host can be on a network of the swarm; nil if none is known.
func (s *segments) refusal(id string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.refused[id]; err != nil {
		return errdefs.ErrFailedPrecondition.WithMessage("the network is encrypted, which does not work on this node: " + err.Error())
	}
	return nil
}

func (s *segments) refuse(id string, why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.refused == nil {
		s.refused = map[string]error{}
	}
	s.refused[id] = why
}
