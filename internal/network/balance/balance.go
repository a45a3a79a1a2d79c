// Package balance is the load balancer of published ports in a host's kernel: an nftables ruleset that picks a task for
// each new connection, keeps the client's address, and sends the answer back through the node that it came through.
//
// It decides what the ruleset says, and owns the tables "ip shoal", "ip6 shoal" and "netdev shoal" and the conntrack entries of UDP
// flows to published ports. It never touches other tables, links or routes; those are package overlay's.
//
// The whole ruleset is written as text by the nft program in one transaction; what changes afterwards is written by
// netlink, again in one transaction, so that no connection meets a half of it. Established connections live in
// conntrack and feel neither.
package balance

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/ruleset"
)

// A connection that came through another node has a mark in its answers: MarkBase and the node's index. MarkMask tells
// these marks from other people's.
const (
	MarkBase = 0x10000
	MarkMask = 0xffff0000
)

// anycast is the link address of answers on their way into the tunnel, before the ruleset replaces it by that of the
// node they go to: locally administered, and "shoal" in ASCII.
var anycast = [6]byte{0x02, 's', 'h', 'o', 'a', 'l'}

// AnycastMAC returns the link address that answers carry before they are given their node's.
func AnycastMAC() []byte { return anycast[:] }

// State is what the ruleset shall do.
type State struct {
	Bridge string // the interface that tasks of services hang on
	Tunnel string // the interface of tunnels to other nodes
	// Bridges are all interfaces that containers hang on, Bridge among them, always in the same order.
	Bridges []Bridge
	// MTU is the tunnel's, in bytes.
	MTU int
	// Published are the ports of the host that lead to containers, sorted.
	Published []PublishedPort
	// Direct are containers' ports that are reached at their own addresses from where their bridge says, sorted.
	Direct []DirectPort
	// Tunnels are where those of the swarm's networks and of the mesh may come from, and TunnelPort is their UDP port.
	Tunnels    []Tunnel
	TunnelPort uint16
	// Mesh is nil outside a swarm; then the ruleset gives containers a way out and no more.
	Mesh *network.Ingress
	// Mesh6 is the same over IPv6, see [network.Ingress.IPv6]; nil if it is not.
	Mesh6 *network.Ingress
}

// Bridge is an interface that the containers of one network hang on.
type Bridge struct {
	Name string
	// Subnets are one of a family at most; those that are not there are zero.
	Subnets [2]BridgeSubnet
	// ICC says whether its containers may reach each other through the host.
	ICC bool
	// Internal says that nothing goes in or out.
	Internal bool
	// Trusted are interfaces, separated by colons, from where containers' ports in [State.Direct] are reached.
	Trusted string
}

// BridgeSubnet is what a bridge has of one address family.
type BridgeSubnet struct {
	Prefix netip.Prefix
	// Masquerade says that what leaves the host gets the host's address: Source, or if that is zero that of its way.
	Masquerade bool
	Source     netip.Addr
	// Routed says that containers' ports in [State.Direct] are reached from everywhere, Open that all ports are.
	Routed, Unprotected bool
}

// Tunnel is a node that is on a network of this host.
type Tunnel struct {
	VNI  uint32
	From netip.Addr
}

// PublishedPort is a port of the host that leads to a container's.
type PublishedPort struct {
	Protocol string
	IP       netip.Addr // of the host; 0.0.0.0 and :: are all of their family
	Port     uint16
	To       netip.AddrPort // of the same family
}

// DirectPort is a container's port that may be reached at the container's own address.
type DirectPort struct {
	Protocol string
	Addr     netip.AddrPort
}

// Config says where a [Table] works.
type Config struct {
	// NetNS is the namespace that holds the tables. The caller keeps ownership of it.
	NetNS *netns.Namespace
	// Netlink is bound to the namespace; it stays the caller's.
	Netlink *netlink.Handle
	Log     *slog.Logger
}

// Table is the ruleset of one network namespace. Its methods are safe for concurrent use.
type Table struct {
	cfg  Config
	conn *nftables.Conn
	ipv6 bool // the kernel has IPv6

	mu sync.Mutex
	// have is what the kernel holds if nobody else wrote to our tables; nil if that is not known.
	have *State
	// baseline is on our tables since have was true.
	baseline ruleset.Baseline
}

// Open connects to the kernel and changes nothing.
func Open(cfg Config) (*Table, error) {
	conn, err := nftables.New(nftables.WithNetNSFd(cfg.NetNS.FD()), nftables.WithSockOptions(ruleset.LargeBuffers), nftables.AsLasting())
	if err != nil {
		return nil, fmt.Errorf("open nftables: %w", err)
	}

	t := &Table{cfg: cfg, conn: conn}
	if err := cfg.NetNS.Do(func() (err error) { t.ipv6, err = hasIPv6(); return err }); err != nil {
		return nil, errors.Join(err, t.Close())
	}

	return t, nil
}

// Close lets go of the kernel and leaves the ruleset as it is.
func (t *Table) Close() error { return t.conn.CloseLasting() }

// Exists says whether the kernel has a ruleset of ours, for instance from before a restart.
func (t *Table) Exists() (bool, error) {
	tables, err := t.conn.ListTablesOfFamily(nftables.TableFamilyIPv4)
	if err != nil {
		return false, fmt.Errorf("list nftables: %w", err)
	}
	return slices.ContainsFunc(tables, func(t *nftables.Table) bool { return t.Name == tableName }), nil
}

// HasMesh says whether the kernel has a ruleset of ours with a routing mesh, for instance from before a restart.
func (t *Table) HasMesh() (bool, error) { return t.familyHasMesh(ip4) }

func (t *Table) familyHasMesh(f family) (bool, error) {
	chains, err := t.conn.ListChainsOfTableFamily(f.nft)
	if err != nil {
		return false, fmt.Errorf("list nftables: %w", err)
	}
	return slices.ContainsFunc(chains, func(c *nftables.Chain) bool { return c.Table.Name == tableName && c.Name == "mesh-in" }), nil
}

// ApplyHostRules replaces the bridges and the published ports of a ruleset from before a restart and leaves the rest of it
// alone.
func (t *Table) ApplyHostRules(ctx context.Context, s State) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.have = nil
	ipv6 := false
	if t.ipv6 {
		var err error
		if ipv6, err = t.familyHasMesh(ip6); err != nil {
			return err
		}
	}

	if err := t.runNft(ctx, renderHostUpdate(s, ipv6)); err != nil {
		return err
	}

	return t.flushStaleFlows(nil, s)
}

// Apply makes the kernel hold want, by the smallest change that it knows to be enough. It then moves UDP flows away
// from backends that are gone: delivery to them would go on for as long as their clients send.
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
			t.cfg.Log.Info("load balancer is written anew", "reason", err)
			if err := t.replace(ctx, want); err != nil {
				return err
			}
		}
	}

	if err := t.flushStaleFlows(old, want); err != nil {
		t.have = nil // the next Apply looks at every port again
		return err
	}

	return nil
}

// Check says whether the ruleset is as it was last applied. If it is not, or cannot be known, the next Apply writes all
// of it. It costs little while nobody changes any nftables ruleset of the host.
func (t *Table) Check() (bool, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.have == nil {
		return false, nil
	}

	var ok bool
	err := t.cfg.NetNS.Do(func() (err error) {
		if ok, err = t.baseline.Intact(t.tables()); err != nil || !ok {
			return err
		}

		return t.baseline.EnsureDigest(t.tables())
	})
	if err != nil || !ok {
		t.have = nil
	}

	return ok && err == nil, err
}

// Invalidate makes the next Apply write all of the ruleset: for whoever made an interface that rules refer to.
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
	return t.runNft(ctx, renderDelete(t.ipv6))
}

// replace writes everything in one transaction.
func (t *Table) replace(ctx context.Context, want State) error {
	t.have = nil
	if err := t.runNft(ctx, render(want, t.ipv6)); err != nil {
		return err
	}
	if err := t.cfg.NetNS.Do(func() error { return t.baseline.RecordWithDigest(t.tables()) }); err != nil {
		return err
	}

	t.have = &want
	return nil
}

// errModified says that others wrote to the host's rulesets and ours may have suffered.
var errModified = errors.New("somebody else changed the ruleset")

// update writes the difference in one transaction, to a ruleset that is known to be ours.
func (t *Table) update(old, want State) error {
	var ok bool
	err := t.cfg.NetNS.Do(func() (err error) {
		ok, err = t.baseline.Intact(t.tables())
		return err
	})
	if err == nil && ok {
		var changed bool
		if changed, err = t.writeDiff(old, want); err != nil {
			return err
		}

		if !changed { // what differs is no matter of rules
			t.have = &want
			return nil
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
