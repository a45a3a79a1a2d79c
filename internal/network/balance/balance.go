// Package balance maintains the host's nftables ruleset: isolation and NAT for bridge networks, containers' published
// ports, and the routing mesh's load balancer. The load balancer picks a task for each new connection, preserves the
// client's address, and sends replies back through the node that the client connected to.
//
// The package owns the tables "ip shoal", "ip6 shoal" and "netdev shoal", and the conntrack entries of UDP flows to
// published ports. It never touches other tables. Links and routes belong to package overlay.
//
// The full ruleset, and each later difference, goes to the kernel through netlink as one transaction, so no packet sees
// a partial update. Established connections live in conntrack and are unaffected.
//
// Read sets.go for the data that the rules look up, host.go for the rules of every host, and mesh.go and chains.go for
// those of the routing mesh. elements.go derives the data from a [State], and write.go assembles the transactions.
// portlists.go and egress.go enforce users' lists, and admission.go and overlaps.go hold the rules of each local task.
// Each has a checkpoint.
package balance

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"sync"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/ruleset"
)

// Replies to a connection that came through another node are marked with MarkBase plus that node's index. MarkMask
// distinguishes these marks from the marks of other programs.
const (
	MarkBase = 0x10000
	MarkMask = 0xffff0000
)

// ErrNoEgressHook means that the kernel cannot run rules on packets that leave an interface. The routing mesh needs
// that to send a reply to the right node.
var ErrNoEgressHook = errors.New("the kernel lacks the egress hook of nftables (CONFIG_NETFILTER_EGRESS): " +
	"boot Linux 5.16 or later")

// anycast is locally administered and spells "shoal".
var anycast = [6]byte{0x02, 's', 'h', 'o', 'a', 'l'}

// AnycastMAC returns the placeholder destination of replies that enter the tunnel. The ruleset replaces it with the
// MAC address of the right node.
func AnycastMAC() []byte { return anycast[:] }

// AnycastHop returns a next hop that belongs to no node and resolves to [AnycastMAC]. Replies that are routed to it
// return to the node that they belong to. Requests are refused, since their task has ended or is lost.
func AnycastHop(f network.Family) netip.Addr {
	if f == network.IPv6 {
		return netip.MustParseAddr("fe80::a9fe:5353")
	}
	return netip.MustParseAddr("169.254.83.83")
}

// State describes the desired ruleset.
type State struct {
	Bridge string // name of the default bridge, to which tasks are attached
	Tunnel string // name of the mesh's VXLAN device
	// Bridges lists all container bridges, including Bridge, in a stable order.
	Bridges []Bridge
	// MTU is the tunnel's MTU, in bytes.
	MTU int
	// Published lists the host ports that are forwarded to containers, sorted.
	Published []PublishedPort
	// Direct lists, sorted, the ports that are reachable at a container's own address if its bridge allows it.
	Direct []DirectPort
	// Tunnels lists the permitted senders of VXLAN packets to the UDP port TunnelPort.
	Tunnels    []Tunnel
	TunnelPort uint16
	// Mesh is the routing mesh, or nil outside a swarm.
	Mesh *network.Ingress
	// Mesh6 is its IPv6 side, or nil; see [network.Ingress.IPv6].
	Mesh6 *network.Ingress
	// Self is this node's address on Mesh.
	Self netip.Addr
	// Tasks are this node's endpoints on Mesh, sorted.
	Tasks []network.Endpoint
	// OverlaySubnets are those of the local tasks on Mesh, sorted.
	OverlaySubnets []OverlaySubnet

	// PortLists says who may reach the ports that are not open to anyone, in a stable order.
	PortLists []network.PortList
	// HealthCheckers are the IPv4 subnets whose TCP health checks get an answer from those ports.
	HealthCheckers []netip.Prefix
	// Egress limits where containers may connect, sorted.
	Egress []EgressLimit
	// HasIPv6 means that clients may reach the host over IPv6.
	HasIPv6 bool
}

// Bridge describes the bridge of a local network.
type Bridge struct {
	Name string
	// Subnets holds at most one subnet per family. Unused entries are zero.
	Subnets [2]BridgeSubnet
	// ICC allows inter-container communication.
	ICC bool
	// Internal blocks all traffic into and out of the network.
	Internal bool
	// Trusted is a colon-separated list of the interfaces that may reach the ports in [State.Direct].
	Trusted string
}

// BridgeSubnet holds a bridge's settings for one address family.
type BridgeSubnet struct {
	Prefix netip.Prefix
	// Masquerade rewrites the source of outbound packets to Source or, if that is zero, to the outgoing interface.
	Masquerade bool
	Source     netip.Addr
	// Routed opens the ports in [State.Direct] to all sources. Unprotected opens every port.
	Routed, Unprotected bool
}

// Tunnel permits a node to send VXLAN packets for one network.
type Tunnel struct {
	VNI  uint32
	From netip.Addr
}

// PublishedPort is a host port that is forwarded to a container.
type PublishedPort struct {
	Protocol string
	IP       netip.Addr // host address; may be 0.0.0.0 or ::
	Port     uint16
	To       netip.AddrPort // in the same family
}

// DirectPort is a port that may be reached at the container's own address.
type DirectPort struct {
	Protocol string
	Addr     netip.AddrPort
}

// Config configures a [Table].
type Config struct {
	// NetNS is the namespace that holds the tables. The caller keeps ownership of it.
	NetNS *netns.Namespace
	// Netlink is a handle in NetNS. The caller keeps ownership of it.
	Netlink *netns.Handle
	Log     *slog.Logger
}

// Table is the ruleset of one network namespace. Its methods are safe for concurrent use.
type Table struct {
	cfg  Config
	ipv6 bool // whether the kernel has IPv6
	// lacksRewrites leaves out the rules that rewrite packets, so that they do not fail all others.
	lacksRewrites bool

	mu   sync.Mutex
	conn *ruleset.Conn
	// have is the last applied state, or nil if the kernel's state is unknown.
	have *State
	// baseline detects foreign changes to our tables since have was applied.
	baseline ruleset.Baseline
}

// Open connects to the kernel and changes nothing.
func Open(cfg Config) (*Table, error) {
	t := &Table{cfg: cfg}
	err := cfg.NetNS.Do(func() (err error) { t.ipv6, err = hasIPv6(); return err })
	if err != nil {
		return nil, err
	}

	t.conn, err = ruleset.Connect(cfg.NetNS)
	if err != nil {
		return nil, err
	}

	t.lacksRewrites = refusesRewrites(t.conn)
	return t, nil
}

// Close closes the netlink connection and leaves the ruleset in place.
func (t *Table) Close() error {
	t.conn.Close()
	return nil
}

// HasMesh reports whether the kernel has our ruleset with a routing mesh, for example from before a restart.
func (t *Table) HasMesh() (bool, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.conn.HasChain(ip4.table(), "mesh-in")
}

// ApplyHostRules replaces the bridges and published ports in the previous daemon's ruleset, and leaves its routing
// mesh untouched.
func (t *Table) ApplyHostRules(ctx context.Context, s State) error {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.have = nil
	b, err := t.hostUpdate(s)
	if err != nil {
		return err
	}
	if err := t.commit(ctx, b); err != nil {
		return err
	}

	return t.flushStaleFlows(nil, s)
}

// Apply programs want into the kernel, incrementally if possible. It then flushes UDP flows to removed backends,
// which would otherwise persist as long as their clients keep sending.
func (t *Table) Apply(ctx context.Context, want State) error {
	t.mu.Lock()
	defer t.mu.Unlock()

	old := t.have
	switch {
	case old == nil || !sameRules(*old, want):
		if err := t.replace(ctx, want); err != nil {
			return err
		}
	case sameElements(*old, want):
		return nil
	default:
		if err := t.update(*old, want); err != nil {
			t.cfg.Log.Info("rewriting the load balancer ruleset", "reason", err)
			if err := t.replace(ctx, want); err != nil {
				return err
			}
		}
	}

	if err := t.flushStaleFlows(old, want); err != nil {
		t.have = nil // the next Apply checks every port again
		return err
	}

	return nil
}

// Check reports whether the ruleset is unchanged since the last Apply. If not, or in doubt, the next Apply rewrites
// it. Check is cheap as long as no nftables table on the host changes.
func (t *Table) Check() (bool, error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.have == nil {
		return false, nil
	}

	var ok bool
	err := t.cfg.NetNS.Do(func() (err error) {
		ok, err = t.baseline.Intact(t.tables())
		if err != nil || !ok {
			return err
		}

		return t.baseline.EnsureDigest(t.tables())
	})
	if err != nil || !ok {
		t.have = nil
	}

	return ok && err == nil, err
}

// Invalidate makes the next Apply rewrite the ruleset. Call it after recreating an interface that the rules use.
func (t *Table) Invalidate() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.have = nil
}

// Remove removes the ruleset.
func (t *Table) Remove(ctx context.Context) error {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.have = nil
	return t.commit(ctx, t.removal())
}

// commit applies a batch unless ctx is done. The kernel cannot be interrupted once it has begun.
func (t *Table) commit(ctx context.Context, b *ruleset.Batch) error {
	if err := ctx.Err(); err != nil {
		return err
	}

	err := t.conn.Commit(b)
	refused, ok := errors.AsType[*ruleset.RefusedError](err)
	if ok && refused.Verb == ruleset.AddChain && refused.Family == tunnelTable.Family && refused.Err == unix.EOPNOTSUPP {
		return ErrNoEgressHook
	}

	return err
}

// tables lists the tables that we may have. It omits IPv6 on a kernel that may not know that family.
func (t *Table) tables() []ruleset.Table {
	if t.ipv6 {
		return []ruleset.Table{ip4.table(), tunnelTable, ip6.table()}
	}
	return []ruleset.Table{ip4.table(), tunnelTable}
}

// replace rewrites the whole ruleset in one transaction.
func (t *Table) replace(ctx context.Context, want State) error {
	t.have = nil
	if err := t.commit(ctx, t.replacement(want)); err != nil {
		return err
	}
	if err := t.cfg.NetNS.Do(func() error { return t.baseline.RecordWithDigest(t.tables()) }); err != nil {
		return err
	}

	t.have = &want
	return nil
}

// errModified means that another program has written to nftables and may have changed our tables.
var errModified = errors.New("another program changed the ruleset")

// update applies the difference in one transaction. It returns errModified if the tables may have drifted from old.
func (t *Table) update(old, want State) error {
	var ok bool
	err := t.cfg.NetNS.Do(func() (err error) {
		ok, err = t.baseline.Intact(t.tables())
		return err
	})
	if err == nil && ok {
		b := difference(old, want)
		if b.IsEmpty() { // the difference does not affect the ruleset
			t.have = &want
			return nil
		}
		if err := t.conn.Commit(b); err != nil {
			return err
		}

		err = t.cfg.NetNS.Do(func() (err error) {
			ok, err = t.baseline.Advance()
			return err
		})
	}

	switch {
	case err != nil:
		return err
	case !ok:
		return errModified
	}

	t.have = &want
	return nil
}
