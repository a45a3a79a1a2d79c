package exposure

import (
	"cmp"
	"iter"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/cloudinfo"
	"shoal.dev/shoal/internal/lib/reach"
)

// Records is the part of the cluster state that decides who reaches a port. A snapshot of the store implements it. With
// nil, the result follows from the spec alone.
type Records interface {
	OfKind(cluster.Kind) iter.Seq[cluster.Object]
	Swarm() *cluster.Swarm
}

// Reach says who can connect to a published port.
type Reach int

const (
	// Nobody is the reach of a port whose allowlist is empty.
	Nobody Reach = iota
	// OnlyNodes is that of a port on loopback addresses.
	OnlyNodes
	// ListedClients is that of a port with an allowlist.
	ListedClients
	// PrivateNetwork is that of a port on addresses at which no stranger arrives, such as those of a VPN.
	PrivateNetwork

	// EverybodyBehindNAT is the reach of a port on the main address of a node that has no public one. Nothing on such
	// a node shows whether a cloud or a router forwards a public address to it. But its sites' visitors arrive there.
	EverybodyBehindNAT
	// EverybodyByBalancer is that of a port which a cloud's load balancer forwards.
	EverybodyByBalancer
	// EverybodyInPublic is that of a port on a public address.
	EverybodyInPublic
)

// IsEverybody reports whether strangers can connect. It is the one definition of a port that is open to everybody.
func (r Reach) IsEverybody() bool { return r >= EverybodyBehindNAT }

// vpnRange holds the addresses of Tailscale and similar VPNs (RFC 6598), to which no cloud forwards strangers.
var vpnRange = netip.MustParsePrefix("100.64.0.0/10")

// ReachOf returns who can connect to one published port of a spec. It reads the nodes only for a port that has neither
// an allowlist nor a bind address that settles the question. records may be nil.
func ReachOf(records Records, spec *swarm.ServiceSpec, port swarm.PortConfig) Reach {
	publishing, _ := cluster.PortPublishingOf(spec.Labels) // validated with the spec
	options, _ := publishing.For(port)
	return findReach(records, spec.Labels, options)
}

// findReach is [ReachOf] for a port's options, which may be nil.
func findReach(records Records, serviceLabels map[string]string, options *cluster.Publishing) Reach {
	options = cmp.Or(options, &cluster.Publishing{})
	switch {
	case options.From == reach.Nobody:
		return Nobody
	case options.IsRestricted() && !slices.ContainsFunc(options.At, isRemote):
		return OnlyNodes
	case !slices.ContainsFunc(options.From.Subnets(), reach.IsEveryAddress):
		return ListedClients
	case slices.ContainsFunc(options.At, hasPublicAddress): // even if no node has it yet, as with a floating address
		return EverybodyInPublic
	case records == nil && options.IsRestricted():
		return PrivateNetwork
	case records == nil:
		return EverybodyBehindNAT
	}
	return findReachOnNodes(records, serviceLabels, options)
}

func isRemote(at netip.Prefix) bool { return !at.Addr().IsLoopback() }

// hasPublicAddress reports whether a subnet has a public address. No private range is larger than fc00::/7.
func hasPublicAddress(p netip.Prefix) bool {
	last := p.Addr().AsSlice()
	for bit := p.Bits(); bit < p.Addr().BitLen(); bit++ {
		last[bit/8] |= 0x80 >> (bit % 8)
	}

	end, _ := netip.AddrFromSlice(last) // it has the length of an address
	return p.Bits() < 7 || cluster.IsPublic(p.Addr()) || cluster.IsPublic(end)
}

// findReachOnNodes returns the widest reach that a port without an allowlist has on any node.
func findReachOnNodes(records Records, serviceLabels map[string]string, options *cluster.Publishing) Reach {
	widest, hasNodes := PrivateNetwork, false
	for _, floating := range records.Swarm().FloatingAddresses() {
		switch {
		case !options.ListensOn(floating):
		case cluster.IsPublic(floating):
			return EverybodyInPublic
		default:
			widest = EverybodyBehindNAT
		}
	}

	for o := range records.OfKind(cluster.KindNode) {
		widest, hasNodes = max(widest, findReachOnNode(o.(*cluster.Node), serviceLabels, options)), true
		if widest == EverybodyInPublic {
			break
		}
	}

	if !hasNodes {
		return findReach(nil, serviceLabels, options)
	}
	return widest
}

func findReachOnNode(n *cluster.Node, serviceLabels map[string]string, options *cluster.Publishing) Reach {
	if n.IsBehindNAT() { // it has joined as a worker that nobody can call
		return PrivateNetwork
	}

	isPublicAndBound := func(a netip.Addr) bool { return cluster.IsPublic(a) && options.ListensOn(a) }
	if isPublicAndBound(n.TunnelAddr()) || slices.ContainsFunc(n.Addrs, isPublicAndBound) {
		return EverybodyInPublic
	}

	// A balancer behind a webhook is unknown to the cluster state, so only a service's label tells of it.
	isInGroup := n.Description.Engine.Labels[cloudinfo.LabelInstance] != ""
	_, isLabeled := serviceLabels[cluster.LabelBalancer]
	target, _ := netip.ParseAddr(n.Status.Addr) // a node that has never connected has none
	isForwarded := cloudinfo.IsBalanced(serviceLabels, options) && options.ListensOn(target.Unmap())

	switch {
	case isForwarded && (isInGroup || isLabeled):
		return EverybodyByBalancer
	case isInGroup: // the group's firewall admits only the balancer
		return PrivateNetwork
	case !options.IsRestricted(), slices.ContainsFunc(listAddressesBehindNAT(n), options.ListensOn):
		return EverybodyBehindNAT
	}
	return PrivateNetwork
}

// listAddressesBehindNAT returns the private addresses of a node to which a cloud or a router may forward strangers.
func listAddressesBehindNAT(n *cluster.Node) []netip.Addr {
	if slices.ContainsFunc(n.Addrs, func(a netip.Addr) bool { return a.Is4() && cluster.IsPublic(a) }) {
		return nil // strangers come to that one
	}

	isNoTarget := func(a netip.Addr) bool { return !a.IsGlobalUnicast() || cluster.IsPublic(a) || vpnRange.Contains(a) }
	advertised, _ := netip.ParseAddr(n.Status.Addr) // as above
	if main := slices.DeleteFunc([]netip.Addr{advertised.Unmap(), n.DataPathAddr}, isNoTarget); len(main) > 0 {
		return main
	}

	// The node advertises a VPN's address or the forwarded one, so any other may be its main address.
	return slices.DeleteFunc(slices.Clone(n.Addrs), isNoTarget)
}

// FindBypass returns a TCP port on which everybody can reach a service without the sign-in that its labels ask for, and
// reports whether there is one.
func FindBypass(records Records, spec *swarm.ServiceSpec) (swarm.PortConfig, bool) {
	if cluster.RequiresSignIn(spec.Labels) {
		for _, p := range cluster.PortsOf(spec) {
			if protocolOf(p) == "tcp" && ReachOf(records, spec, p).IsEverybody() {
				return p, true
			}
		}
	}
	return swarm.PortConfig{}, false
}

func protocolOf(port swarm.PortConfig) string { return string(cmp.Or(port.Protocol, "tcp")) }
