// Package overlay brings a host's kernel to the network that is desired: the bridges that containers hang on, their
// network namespaces, the tunnels to other nodes, and the routes to the addresses of tasks. Package balance, which it
// drives, has the rules, package local the host's networks, and package dns the names of containers.
//
// It decides how the desired network is put into links, routes and rules, and in which order, so that nothing is sent
// to where it cannot arrive yet or any more. It owns the bridges of the host's networks and the tunnel device named in
// [Config], the routes and rules of protocol 83, routing table 200, the namespaces in [Config].NetnsDir, and the files in [Config].StateDir. It
// never touches other interfaces, and of the host's settings only net.ipv4.ip_forward, which it turns on, and
// where a network has IPv6 the same of that.
//
// The mesh: each task's address on it is a second address of its container's interface. Every node has a route to
// each, over the bridge or through the tunnel to its node. A container answers by its ordinary default route; the node
// sends answers to connections that came through another node back through that node (table 200).
package overlay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/vishvananda/netlink"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/balance"
	"shoal.dev/shoal/internal/network/local"
	"shoal.dev/shoal/internal/network/netns"
)

// Config is where and under which names a [Kernel] works.
type Config struct {
	// StateDir keeps the bridge's subnets and the containers' addresses over restarts.
	StateDir string
	// NetnsDir gets a file for each container's network namespace.
	NetnsDir string
	// BridgeName, of the network "bridge", and TunnelName name the interfaces; "" is shoal-gw and shoal-vx.
	BridgeName, TunnelName string
	// HostID is what the IDs of the predefined networks follow from: any text that stays and differs between hosts.
	HostID string
	// Subnet is the bridge's if the host has nothing else in it and no container is on the bridge with addresses of another;
	// otherwise, and if it is zero, it is the one of before, else the first free one of Pools.
	Subnet netip.Prefix
	// Pools are where networks of the host get their subnets from that ask for none, see [local.Subnets].
	Pools []local.Pool
	// IPv6 gives the bridge addresses of IPv6 as well: of Subnet6, and if that is zero of the first free one of [local.Subnets6].
	IPv6    bool
	Subnet6 netip.Prefix
	// ResolvConf names the servers that know what no container is called; "" is /etc/resolv.conf.
	ResolvConf string
	// NetNS is the path of the network namespace to work in; "" is the process's own.
	NetNS string
	// Encrypter is the path of the program shoal-wireguard, which encrypts where the kernel has no WireGuard.
	Encrypter string
	// EncryptedPort is the UDP port of encrypted networks; 0 is [DefaultEncryptedPort].
	EncryptedPort uint16
	// RepairInterval is how often Run compares the kernel with what is desired; 0 is 5 s.
	RepairInterval time.Duration
	Log            *slog.Logger
}

// DefaultEncryptedPort is the UDP port of encrypted networks. Swarm has its gossip there: whoever comes from it has the port
// open between nodes.
const DefaultEncryptedPort = 7946

// Kernel is the network of one host. Its methods are safe for concurrent use. It implements engine.Sandboxes.
type Kernel struct {
	cfg       Config
	host      *netns.Namespace
	ipv6      bool // the host has IPv6
	nl        *netlink.Handle
	rules     *balance.Table
	sandboxes *sandboxSet

	segments segments
	enc      encryption

	mu             yieldingMutex
	subnet         netip.Prefix // of the bridge, masked, of IPv4
	want           *network.Desired
	have           *mesh // what was last applied; nil if that is not known
	meshErr        error // what of want cannot be done
	encryptErr     error // why encrypted networks of want do not work
	changes        []network.Finding
	transports     map[netip.Addr]transport // by where tunnels come from, while networks are compared, with the MTU of what is below them
	currentNetwork string                   // the ID of the network that is worked on; "" for what the host has beside these
}

// Open connects to the kernel and makes the bridge and what containers need to reach the outside. A routing mesh that
// is there from before a restart goes on untouched until the first Apply.
func Open(ctx context.Context, cfg Config) (_ *Kernel, err error) {
	setDefaults(&cfg)
	for _, dir := range []string{cfg.StateDir, cfg.NetnsDir} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
	}

	k := &Kernel{cfg: cfg}
	defer func() {
		if err != nil {
			_ = k.Close()
		}
	}()
	if k.host, err = netns.Open(cfg.NetNS); err != nil {
		return nil, err
	}
	if k.ipv6, err = k.hasIPv6(); err != nil {
		return nil, err
	}
	if k.nl, err = k.host.Netlink(netlinkFamilies...); err != nil {
		return nil, fmt.Errorf("open netlink: %w", err)
	}

	k.rules, err = balance.Open(balance.Config{NetNS: k.host, Netlink: k.nl, Log: cfg.Log})
	if err != nil {
		return nil, err
	}

	bridge, err := k.chooseSubnets()
	if err != nil {
		return nil, err
	}

	k.subnet = bridge[0]
	if err = k.initEncryption(); err != nil {
		return nil, err
	}
	if k.sandboxes, err = loadSandboxes(cfg, bridge, k.host, k.ipv6, k.nl, &k.segments); err != nil {
		return nil, err
	}
	if err = k.loadSegments(); err != nil {
		return nil, err
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	return k, k.reconcile(ctx)
}

func setDefaults(cfg *Config) {
	if cfg.BridgeName == "" {
		cfg.BridgeName = "shoal-gw"
	}

	if cfg.TunnelName == "" {
		cfg.TunnelName = "shoal-vx"
	}

	if cfg.ResolvConf == "" {
		cfg.ResolvConf = "/etc/resolv.conf"
	}

	if cfg.EncryptedPort == 0 {
		cfg.EncryptedPort = DefaultEncryptedPort
	}

	if cfg.RepairInterval == 0 {
		cfg.RepairInterval = 5 * time.Second
	}

	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
}

// Connections is how many connections were begun through the routing mesh to each task of this node, by the task's address on
// it; see [balance.Table.Connections].
func (k *Kernel) Connections() (map[netip.Addr]uint64, error) { return k.rules.Connections() }

// Apply makes the kernel hold d, which must not be changed afterwards. It may be called again with the same or with any
// other state. After an error it does everything again at the next call, and Run does so within seconds. The first call
// compares the whole kernel; others change what differs from the last.
//
// A Desired without an Ingress is a host outside a swarm, or in a swarm that publishes nothing.
func (k *Kernel) Apply(ctx context.Context, d network.Desired) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	old := k.want
	k.want = &d
	k.logMeshConflicts(old)
	if k.have == nil {
		return k.reconcile(ctx)
	}
	if err := k.applyEncryption(ctx, false); err != nil {
		return err
	}

	if old != nil && old.Self == d.Self && old.Ingress.Equal(d.Ingress) {
		if err := k.rules.Apply(ctx, k.desiredRules(k.have)); err != nil {
			k.have = nil
			return err
		}

		return errors.Join(k.meshErr, k.applyOverlays(ctx, false))
	}

	want, meshErr := desiredMesh(d, k.ipv6, k.encryptErr)
	if err := k.applyMesh(ctx, want, k.have); err != nil {
		k.have = nil
		return err
	}

	k.meshErr = meshErr
	return errors.Join(meshErr, k.applyOverlays(ctx, false))
}

// Repair compares the whole kernel with what is desired, and puts right what differs.
func (k *Kernel) Repair(ctx context.Context) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.reconcile(ctx)
}

// Check is Repair that says what it found. What was found is right afterwards, but for processes of the host on ports that
// services publish.
func (k *Kernel) Check(ctx context.Context) ([]network.Finding, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	err := k.reconcile(ctx)
	found := append(k.changes, k.encryptionFindings(ctx)...)
	if k.want != nil {
		found = append(found, k.meshConflicts(nil, k.want.Ingress)...)
	}
	return found, err
}

// Run repairs the kernel every [Config].CheckEvery until ctx ends, which is its only error.
func (k *Kernel) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { k.retryHandshakes(ctx) })
	tick := time.NewTicker(k.cfg.RepairInterval)
	defer tick.Stop()
	lastErr := "" // the last failure, so that it is logged once
	yielded := false
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}

		var repairs []network.Finding
		var err error
		// One that gave way to a change is made up for at the next time, whatever comes: what others break is repaired in 10 s.
		yielded, err = k.mu.runYielding(ctx, yielded, func(ctx context.Context) error {
			defer func() { repairs = k.changes }()
			return k.reconcile(ctx)
		})
		if yielded {
			err = nil
		}

		switch {
		case err != nil && ctx.Err() == nil && err.Error() != lastErr:
			lastErr = err.Error()
			k.cfg.Log.Error("network is not as desired", "error", err)
		case err == nil:
			lastErr = ""
			if len(repairs) > 0 {
				k.cfg.Log.Warn("network was changed by others and is repaired", "repairs", repairs)
			}
		}
	}
}

// Close lets go of the kernel and leaves everything as it is: containers keep their network and the mesh goes on. Names
// are not answered until the next Open.
func (k *Kernel) Close() error {
	var errs []error
	if k.sandboxes != nil {
		k.sandboxes.stopDNS()
	}

	if k.rules != nil {
		errs = append(errs, k.rules.Close())
	}

	for _, seg := range k.segments.all() {
		seg.close()
	}

	k.closeEncryption()
	if k.nl != nil {
		k.nl.Close()
	}

	if k.host != nil {
		errs = append(errs, k.host.Close())
	}

	return errors.Join(errs...)
}

// Down removes everything: rules, tunnels, containers' namespaces, the bridge and the state. To leave a swarm and keep
// plain containers running, Apply a Desired without an Ingress instead. net.ipv4.ip_forward stays as it is, because
// others may rely on it by now. A later Apply or Attach fails; Open makes everything anew.
func (k *Kernel) Down(ctx context.Context) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.want, k.have = nil, nil
	errs := []error{k.rules.Remove(ctx), k.removeMesh(), k.sandboxes.removeAll(), k.removeAllSegments(), k.removeUnusedEncryption()}
	for _, n := range k.sandboxes.allNetworks() {
		errs = append(errs, k.removeNetworkLink(n))
	}

	errs = append(errs, os.RemoveAll(k.sandboxes.networksDir()), os.RemoveAll(k.subnetFile()), os.RemoveAll(k.keysFile()))
	k.subnet = netip.Prefix{}
	return errors.Join(errs...)
}

// reconcile compares everything with the kernel and puts right what differs. k.mu is held.
func (k *Kernel) reconcile(ctx context.Context) error {
	k.changes = nil
	if !k.subnet.IsValid() {
		return fmt.Errorf("the network of this host was taken down: %w", errdefs.ErrUnavailable)
	}

	previous := k.have
	k.have = nil
	if err := k.ensureHost(); err != nil {
		return err
	}

	if err := k.sandboxes.repairAll(ctx, k.recordChange); err != nil {
		if ctx.Err() != nil && len(k.changes) == 0 { // it gave way, and all was well so far
			k.have = previous
		}

		return err
	}

	intact, err := k.rules.Check()
	if err != nil {
		return err
	}

	if k.want == nil { // no Apply yet: what is there from before is better than nothing
		if hasMesh, err := k.rules.HasMesh(); err != nil || hasMesh {
			return err
		}

		return k.rules.Apply(ctx, k.desiredRules(&mesh{}))
	}

	if !intact {
		k.recordChange("ruleset")
	}

	if err := k.applyEncryption(ctx, true); err != nil {
		if len(k.changes) == 0 { // likewise
			k.have = previous
		}

		return err
	}

	want, meshErr := desiredMesh(*k.want, k.ipv6, k.encryptErr)
	have, err := k.readMesh(want)
	if err != nil {
		return err
	}
	if err := k.applyMesh(ctx, want, have); err != nil {
		return err
	}

	k.meshErr = meshErr
	return errors.Join(meshErr, k.applyOverlays(ctx, true))
}

// attributeChangesTo has notes say that they are of a network until done is called.
func (k *Kernel) attributeChangesTo(id string) (done func()) {
	before := k.currentNetwork
	k.currentNetwork = id
	return func() { k.currentNetwork = before }
}

// applyMesh goes from have to want: first what traffic needs to arrive, then the rules that send it, then what no rule
// needs any more. k.mu is held.
func (k *Kernel) applyMesh(ctx context.Context, want, have *mesh) error {
	defer k.attributeChangesTo(network.MeshNetwork)()
	if want.ingress == nil {
		if err := k.rules.Apply(ctx, k.desiredRules(&mesh{})); err != nil {
			return err
		}

		if have.ingress != nil {
			if err := k.removeMesh(); err != nil {
				return err
			}
		}

		k.have = want
		return nil
	}

	if have.sameTunnel(want) {
		want.links = have.links
	} else {
		fresh, err := k.ensureMeshTunnel(want)
		if err != nil {
			return err
		}

		if fresh { // what hung on an old device went with it
			k.rules.Invalidate()
			have = have.withoutTunnel()
		}
	}

	if k.sandboxes.setMeshSubnets(want.subnets()) {
		if err := k.sandboxes.repairAll(ctx, k.recordChange); err != nil {
			return err
		}
	}

	if err := k.addMeshRoutes(have, want); err != nil {
		return err
	}
	if err := k.rules.Apply(ctx, k.desiredRules(want)); err != nil {
		return err
	}
	if err := k.pruneMeshRoutes(have, want); err != nil {
		return err
	}

	k.have = want
	return nil
}

func (k *Kernel) desiredRules(m *mesh) balance.State {
	s := balance.State{
		Bridge:    k.cfg.BridgeName,
		Tunnel:    k.cfg.TunnelName,
		Bridges:   k.sandboxes.bridgeRules(),
		MTU:       m.links.mtu,
		Mesh:      m.ingress,
		Mesh6:     m.ingress6,
		Published: k.sandboxes.publishedPorts(),
		Direct:    k.sandboxes.directPorts(),
	}
	if m.ingress != nil {
		s.TunnelPort = m.ingress.Port // one for the whole swarm
		for _, n := range m.ingress.Nodes {
			if m.ingress.Encrypted {
				break // its tunnels do not pass through the host's rules
			}

			s.Tunnels = append(s.Tunnels, balance.Tunnel{VNI: m.ingress.VNI, From: n.Underlay})
		}
	}

	if k.want == nil {
		return s
	}

	for _, o := range k.want.Overlays {
		if o.Encrypted {
			continue // likewise
		}

		s.TunnelPort = o.Port
		for _, p := range o.Peers {
			s.Tunnels = append(s.Tunnels, balance.Tunnel{VNI: o.VNI, From: p.Underlay})
		}
	}

	return s
}

// recordChange remembers what was changed, for Run's log.
func (k *Kernel) recordChange(format string, args ...any) {
	k.changes = append(k.changes, network.Finding{Network: k.currentNetwork, What: fmt.Sprintf(format, args...)})
}
