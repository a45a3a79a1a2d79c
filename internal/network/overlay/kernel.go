package overlay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"sync"
	"time"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/balance"
	"shoal.dev/shoal/internal/network/local"
	"shoal.dev/shoal/internal/network/netns"
)

// Config configures a [Kernel].
type Config struct {
	// StateDir holds the networks, sandboxes and keys that must survive a restart.
	StateDir string
	// NetnsDir holds the mount points of the network namespaces. The DNS server's socket is beside it.
	NetnsDir string
	// BridgeName and TunnelName name the default bridge and the mesh tunnel. They default to shoal-gw and shoal-vx.
	BridgeName, TunnelName string
	// HostID seeds the IDs of the predefined networks. It must be stable and differ between hosts.
	HostID string
	// Subnet is the preferred subnet of the default bridge. It is ignored if it overlaps a subnet of the host, or
	// while containers use the previous one. By default the bridge keeps its subnet or gets the first free one in
	// Pools.
	Subnet netip.Prefix
	// Pools provide the subnets of local networks that request none; see [local.Subnets].
	Pools []local.Pool
	// IPv6 enables IPv6 on the default bridge. It uses Subnet6, by default the first free one of [local.Subnets6].
	IPv6    bool
	Subnet6 netip.Prefix
	// ResolvConf is the file that lists the upstream DNS servers. It defaults to /etc/resolv.conf.
	ResolvConf string
	// Resolvers are the DNS servers that containers get in their place, if any.
	Resolvers []netip.Addr
	// ServePreview, if set, lets the tasks of previews call their own routes.
	ServePreview PreviewServer
	// NetNS is the path of the namespace that acts as the host. It defaults to the process's own.
	NetNS string
	// Encrypter is the path of shoal-wireguard, which is used if the kernel has no WireGuard.
	Encrypter string
	// EncryptedPort is WireGuard's UDP port. It defaults to [DefaultEncryptedPort].
	EncryptedPort uint16
	// OnDamage, if set, receives the saved files that Open cannot use.
	OnDamage durable.DamageFunc
	// RepairInterval is how often Run reconciles the kernel with the desired state. It defaults to 5 s.
	RepairInterval time.Duration
	Log            *slog.Logger
}

// DefaultEncryptedPort is the default UDP port of encrypted networks. It is Docker Swarm's gossip port, so users who
// migrate already have it open between their nodes.
const DefaultEncryptedPort = 7946

// Kernel manages the container networking of one host. It implements engine.Sandboxes and is safe for concurrent use.
type Kernel struct {
	cfg       Config
	host      *netns.Namespace
	ipv6      bool // whether the host has IPv6
	nl        *netns.Handle
	rules     *balance.Table
	sandboxes *sandboxSet

	segments segmentSet
	enc      encryption

	mu             yieldingMutex            // guards the fields below
	bridgeSubnet   netip.Prefix             // IPv4 subnet of the default bridge; zero after Down
	want           *network.Desired         // nil until the first Apply
	saved          savedPortLists           // as on disk
	healthCheckers []netip.Prefix           // see SetHealthCheckers
	appliedMesh    *mesh                    // as last applied; nil forces a full reconcile
	peersReadAt    time.Time                // when the mesh's peers were last read from the kernel
	encryptErr     error                    // why encrypted networks do not work
	changes        []network.Finding        // kernel changes since the last full reconcile began
	transports     map[netip.Addr]transport // by underlay address; a cache that applyEncryption resets
	currentNetwork string                   // network ID for recordChange; "" means the host itself
}

// Open loads the saved state and sets up the bridges and rules that containers need to reach the outside. A routing
// mesh left by the previous daemon keeps working, untouched, until the first Apply.
//
// The program must call dnsprocess.Run when it is started with dnsprocess.Arg.
func Open(ctx context.Context, cfg Config) (_ *Kernel, err error) {
	setDefaults(&cfg)
	for _, dir := range []string{cfg.StateDir, cfg.NetnsDir} {
		if err := durable.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
	}

	k := &Kernel{cfg: cfg}
	defer func() {
		if err != nil {
			_ = k.Close()
		}
	}()

	if err := k.openHost(netlinkFamilies...); err != nil {
		return nil, err
	}

	k.rules, err = balance.Open(balance.Config{NetNS: k.host, Netlink: k.nl, Log: cfg.Log})
	if err != nil {
		return nil, err
	}

	bridge, err := k.chooseSubnets()
	if err != nil {
		return nil, err
	}

	k.bridgeSubnet = bridge[0]
	if err := k.initEncryption(); err != nil {
		return nil, err
	}

	k.sandboxes, err = loadSandboxes(cfg, bridge, k.host, k.families(), k.nl, &k.segments)
	if err != nil {
		return nil, err
	}

	k.loadSegments()
	k.loadPortLists()
	if err := k.sandboxes.removeLostPorts(); err != nil {
		cfg.Log.Error("cannot disconnect a container whose addresses are unknown", "error", err)
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	return k, k.reconcile(ctx)
}

// openHost opens the host's namespace, and netlink sockets of the given families in it. It changes nothing there.
func (k *Kernel) openHost(families ...int) (err error) {
	k.host, err = netns.Open(k.cfg.NetNS)
	if err != nil {
		return err
	}

	k.ipv6, err = k.hasIPv6()
	if err != nil {
		return err
	}

	k.nl, err = k.host.Netlink(families...)
	if err != nil {
		return fmt.Errorf("open netlink: %w", err)
	}

	return nil
}

func setDefaults(cfg *Config) {
	cfg.BridgeName = cmp.Or(cfg.BridgeName, "shoal-gw")
	cfg.TunnelName = cmp.Or(cfg.TunnelName, "shoal-vx")
	cfg.ResolvConf = cmp.Or(cfg.ResolvConf, "/etc/resolv.conf")
	cfg.EncryptedPort = cmp.Or(cfg.EncryptedPort, DefaultEncryptedPort)
	cfg.RepairInterval = cmp.Or(cfg.RepairInterval, 5*time.Second)
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
}

// Connections returns the number of connections that the routing mesh has opened to each local task, by mesh address;
// see [balance.Table.Connections].
func (k *Kernel) Connections() (map[netip.Addr]uint64, error) { return k.rules.Connections() }

// Apply programs the kernel with the desired state d, which the caller must not modify afterwards. It is idempotent,
// and any state may follow any other. The first call reconciles everything; later calls write only the difference.
// After an error, the next call starts over, as does Run within seconds. While Run is active, new backends of VIPs
// may reach existing containers a moment later; see [vipBatcher].
//
// The failure of one network or container is no error: Check reports it, Run retries it, and Attach refuses a failed
// overlay network.
//
// d.Ingress is nil on a host outside a swarm, or in a swarm without a routing mesh.
func (k *Kernel) Apply(ctx context.Context, d network.Desired) error {
	k.mu.Lock()
	defer k.mu.Unlock()

	old := k.want
	k.want = &d
	k.logMeshConflicts(old)
	k.savePortLists(d.PortLists)

	if k.appliedMesh == nil || old != nil && old.Ingress.SharedMTU() != d.Ingress.SharedMTU() {
		return k.reconcile(ctx)
	}
	if err := k.applyEncryption(ctx, false); err != nil {
		return err
	}

	// The mesh is unchanged, but the host's rules also list the peers of overlay networks.
	if old != nil && old.Self == d.Self && old.Ingress.Equal(d.Ingress) {
		if err := k.rules.Apply(ctx, k.desiredRules(k.appliedMesh)); err != nil {
			k.appliedMesh = nil
			return err
		}

		return k.applyOverlays(ctx, nil)
	}

	want := desiredMesh(d, k.ipv6, k.encryptErr)
	if err := k.applyMesh(ctx, want, k.appliedMesh); err != nil {
		k.appliedMesh = nil
		return err
	}

	return k.applyOverlays(ctx, nil)
}

// Check reconciles the whole kernel with the desired state and returns the repairs it made. It also lists problems
// that it cannot repair: failed networks and containers, WireGuard failures, nodes that no tunnel can reach, and host
// ports and subnets that the routing mesh shadows.
func (k *Kernel) Check(ctx context.Context) ([]network.Finding, error) {
	k.mu.Lock()
	defer k.mu.Unlock()

	err := k.reconcile(ctx)
	found := append(k.changes, k.encryptionFindings(ctx)...)
	found = append(found, k.sandboxes.failures.findings()...)
	found = append(found, k.sandboxes.incompleteFindings()...)
	if err := k.sandboxes.dns.Err(); err != nil {
		found = append(found, network.Finding{What: err.Error()})
	}

	if k.want != nil {
		found = append(found, k.meshConflicts(nil, k.want.Ingress)...)
		found = append(found, nodesWithoutTunnel(*k.want)...)
	}
	return found, err
}

// Ping returns once no change or repair is in progress. It hangs if one of those does.
func (k *Kernel) Ping() {
	k.mu.mu.Lock() // k.mu.Lock would interrupt a repair
	defer k.mu.mu.Unlock()
}

// Run repairs drift every [Config].RepairInterval until ctx is done. It always returns ctx.Err().
func (k *Kernel) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { k.retryHandshakes(ctx) })
	wg.Go(func() { k.enc.pulses.run(ctx, k.enc.path) })
	wg.Go(func() { k.sandboxes.runVIPBatches(ctx) })

	lastErr := "" // so that a repeated error is logged once
	yielded := false
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-wait.Tick(k.cfg.RepairInterval):
		}

		var repairs []network.Finding
		var err error
		// A pass yields to other callers, but never twice in a row, so drift is repaired within two intervals.
		mustFinish := yielded
		yielded, err = k.mu.runYielding(ctx, mustFinish, func(ctx context.Context) error {
			defer func() { repairs = k.changes }()
			return k.reconcileSparing(ctx, manyPeersInterval)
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
				k.cfg.Log.Warn("repaired network changes made by another program", "repairs", repairs)
			}
		}
	}
}

// Close releases the Kernel's handles and changes nothing: containers, DNS and the routing mesh keep working.
func (k *Kernel) Close() error {
	var errs []error
	if k.sandboxes != nil {
		k.sandboxes.closeSockets()
		k.sandboxes.closeDNS()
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

// Down removes all rules, tunnels, namespaces, bridges and saved state. It leaves IP forwarding on, because other
// programs may rely on it by now. Apply and Attach fail afterwards; a new Open starts from scratch.
//
// To leave a swarm but keep plain containers running, Apply a state without an Ingress instead.
func (k *Kernel) Down(ctx context.Context) error {
	k.mu.Lock()
	defer k.mu.Unlock()

	k.want, k.appliedMesh = nil, nil
	errs := []error{
		k.rules.Remove(ctx),
		k.removeMesh(),
		k.sandboxes.removeAll(),
		k.removeAllSegments(),
		k.removeUnusedEncryption(),
	}
	for _, n := range k.sandboxes.allNetworks() {
		errs = append(errs, k.removeNetworkLink(n))
	}

	for _, path := range []string{k.sandboxes.networksDir(), k.subnetFile(), k.portListsFile(), k.enc.keys.Path()} {
		errs = append(errs, os.RemoveAll(path))
	}

	for _, f := range network.Families {
		errs = append(errs, os.RemoveAll(k.forwardingFile(f)))
	}

	k.bridgeSubnet = netip.Prefix{}
	return errors.Join(errs...)
}

// reconcile reads the whole state from the kernel and corrects every difference. The caller must hold k.mu.
func (k *Kernel) reconcile(ctx context.Context) error { return k.reconcileSparing(ctx, 0) }

// reconcileSparing is like reconcile, but does not read the entries of [manyPeers] again within peersInterval, and
// skips the segments that are at rest.
func (k *Kernel) reconcileSparing(ctx context.Context, peersInterval time.Duration) error {
	k.changes = nil
	k.sandboxes.failures.beginPass()
	if err := k.ensureAll(ctx, peersInterval); err != nil {
		return err
	}

	k.sandboxes.failures.dropObsolete()
	return nil
}

// ensureAll does the work of reconcileSparing.
func (k *Kernel) ensureAll(ctx context.Context, peersInterval time.Duration) error {
	if !k.bridgeSubnet.IsValid() {
		return errDown()
	}

	previous := k.appliedMesh
	k.appliedMesh = nil
	if err := k.ensureHost(); err != nil {
		return err
	}

	if err := k.sandboxes.repairAll(ctx, k.recordChange); err != nil {
		if ctx.Err() != nil && len(k.changes) == 0 { // interrupted before it found any drift
			k.appliedMesh = previous
		}

		return err
	}

	intact, err := k.rules.Check()
	if err != nil {
		return err
	}

	if k.want == nil { // no Apply yet: the previous daemon's mesh is better than none
		if hasMesh, err := k.rules.HasMesh(); err != nil || hasMesh {
			return err
		}

		return k.rules.Apply(ctx, k.desiredRules(&mesh{}))
	}

	if !intact {
		k.recordChange("ruleset")
	}

	if err := k.applyEncryption(ctx, true); err != nil {
		if len(k.changes) == 0 { // interrupted before it found any drift
			k.appliedMesh = previous
		}

		return err
	}

	if len(k.changes) > 0 || time.Since(k.peersReadAt) >= peersInterval {
		previous = nil
	}

	want := desiredMesh(*k.want, k.ipv6, k.encryptErr)
	have, err := k.readMesh(want, previous)
	if err != nil {
		return err
	}
	if err := k.applyMesh(ctx, want, have); err != nil {
		return err
	}

	isThorough := peersInterval == 0 || len(k.changes) > 0 // damage to the host may have reached every tunnel
	return k.applyOverlays(ctx, func(id string) bool { return isThorough || !k.isAtRest(id) })
}

// attributeChangesTo makes recordChange name the network id until done is called.
func (k *Kernel) attributeChangesTo(id string) (done func()) {
	before := k.currentNetwork
	k.currentNetwork = id
	return func() { k.currentNetwork = before }
}

// applyMesh moves the routing mesh from have to want. It adds routes, then updates the load balancer, and then
// deletes unused routes, so that no backend is ever without a route. The caller must hold k.mu.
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

		k.appliedMesh = want
		return nil
	}

	if have.sameTunnel(want) {
		want.links = have.links
	} else {
		reset, err := k.ensureMeshTunnel(want)
		if err != nil {
			return err
		}

		if reset { // the device's routes, neighbors and netdev rules are gone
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

	k.appliedMesh = want
	return nil
}

// desiredRules returns the input for the host's nftables ruleset, with m as the routing mesh.
func (k *Kernel) desiredRules(m *mesh) balance.State {
	s := balance.State{
		Bridge:    k.cfg.BridgeName,
		Tunnel:    k.cfg.TunnelName,
		Bridges:   k.sandboxes.bridgeRules(),
		MTU:       m.links.mtu,
		Mesh:      m.ingress,
		Mesh6:     m.ingress6,
		Self:      m.self.Addr,
		Tasks:     m.tasks,
		Published: k.sandboxes.publishedPorts(),
		Direct:    k.sandboxes.directPorts(),
		PortLists: k.portLists(m),
		Egress:    k.sandboxes.egressLimits(),
		HasIPv6:   k.ipv6,

		HealthCheckers: k.healthCheckers,
		OverlaySubnets: k.sandboxes.overlaySubnets(),
	}
	if m.ingress != nil {
		s.TunnelPort = m.ingress.Port // the same for all networks of the swarm
		for _, n := range m.ingress.Nodes {
			if m.ingress.Encrypted {
				break // encrypted tunnels bypass the host's rules
			}

			s.Tunnels = append(s.Tunnels, balance.Tunnel{VNI: m.ingress.VNI, From: n.Underlay})
		}
	}

	if k.want == nil {
		return s
	}

	for _, o := range k.want.Overlays {
		if o.Encrypted {
			continue // encrypted tunnels bypass the host's rules
		}

		s.TunnelPort = o.Port
		for _, p := range o.Peers {
			s.Tunnels = append(s.Tunnels, balance.Tunnel{VNI: o.VNI, From: p.Underlay})
		}
	}

	return s
}

// recordFunc is [Kernel.recordChange], handed to code that has no access to the Kernel.
type recordFunc func(format string, args ...any)

// recordChange records a kernel object that had to be changed, for Check's result and Run's log.
func (k *Kernel) recordChange(format string, args ...any) {
	k.changes = append(k.changes, network.Finding{Network: k.currentNetwork, What: fmt.Sprintf(format, args...)})
}
