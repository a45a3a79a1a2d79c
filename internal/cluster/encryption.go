package cluster

import (
	"maps"
	"net/netip"
	"slices"
	"strconv"
)

// LabelEncrypt on the swarm is "true" if all its networks are encrypted, [EncryptPreparing] on the way there, and
// otherwise "false" or absent.
const LabelEncrypt = "shoal.encrypt"

// EncryptPreparing is the value of [LabelEncrypt] from the request for a switch until the networks are marked.
const EncryptPreparing = "preparing"

// SwitchStep is a step of the switch to encryption. The zero value means that no switch is under way.
type SwitchStep int

// The steps of a switch, in order. There is a way back from all but the last.
const (
	// SwitchTesting has the nodes start WireGuard, and send test packets through it.
	SwitchTesting SwitchStep = iota + 1
	// SwitchShrinking has them lower the MTUs of their containers to what WireGuard leaves.
	SwitchShrinking
	// SwitchReplacing waits for them to replace their tunnels. The networks are marked as encrypted.
	SwitchReplacing
)

// Prepares reports whether the step comes before the networks are marked.
func (s SwitchStep) Prepares() bool { return s == SwitchTesting || s == SwitchShrinking }

// Switch is the progress of a swarm from plain networks to encrypted ones.
type Switch struct {
	Step SwitchStep `json:",omitempty"`
	// Before is the value that [LabelEncrypt] gets back if the switch fails.
	Before string `json:",omitempty"`
	// Failures tells why the last switch ended early, one line for each node.
	Failures []string `json:",omitempty"`
}

// Encrypts reports whether the swarm's new networks are encrypted.
func (s *Swarm) Encrypts() bool { return s != nil && s.Spec.Labels[LabelEncrypt] == "true" }

// benchmarkRanges are not routed on the internet, though not private either (RFC 2544, RFC 5180).
var benchmarkRanges = []netip.Prefix{
	netip.MustParsePrefix("198.18.0.0/15"),
	netip.MustParsePrefix("2001:2::/48"),
}

// IsPublic reports whether traffic to an address may cross the internet.
func IsPublic(a netip.Addr) bool {
	a = a.Unmap()
	return !IsPrivate(a) && !slices.ContainsFunc(benchmarkRanges, func(p netip.Prefix) bool { return p.Contains(a) })
}

// TunnelAddr returns the address for tunnels to the node: its router's behind NAT, else its data path address, or else
// the one that its manager sees. It is zero if there is none.
func (n *Node) TunnelAddr() netip.Addr {
	if n.IsBehindNAT() {
		return n.Uplink.NAT.Outer
	}
	if n.DataPathAddr.IsValid() {
		return n.DataPathAddr
	}
	a, _ := netip.ParseAddr(n.Status.Addr)
	return a.Unmap()
}

// Encryption holds a node's WireGuard parameters for encrypted networks. The zero value means that the node has not
// reported them yet or that its version lacks support; it then gets no tasks on encrypted networks.
type Encryption struct {
	// Key is the node's public key, in base64. The private key never leaves the node.
	Key string `json:",omitempty"`
	// Port is the UDP port on which the node receives encrypted traffic.
	Port uint16 `json:",omitempty"`
	// Failure is why the node cannot encrypt; "" if it can.
	Failure string `json:",omitempty"`
}

// Available reports whether the node can run tasks on encrypted networks.
func (e Encryption) Available() bool { return e.Key != "" && e.Failure == "" }

// UnavailableReason returns the reason why the node cannot run tasks on encrypted networks.
func (e Encryption) UnavailableReason() string {
	if e.Failure != "" {
		return e.Failure
	}
	return "its version of Shoal does not support it, or it has not reported a key yet"
}

// Encrypted reports whether the network's traffic is encrypted between nodes.
func (n *Network) Encrypted() bool { return hasEncryptedOption(n.DriverState.Options) }

// Encrypt marks the network as encrypted, in the way that every version reads.
func (n *Network) Encrypt() {
	if !n.Encrypted() {
		n.DriverState.Options = EffectiveOptions(n.DriverState.Options)
		n.DriverState.Options[optionEncrypted] = "true"
	}
}

// hasEncryptedOption reports whether a stored network's options enable encryption. Older versions stored false values
// for unencrypted networks; see [EffectiveOptions].
func hasEncryptedOption(options map[string]string) bool {
	v, ok := options[optionEncrypted]
	on, err := strconv.ParseBool(v)
	return ok && (on || err != nil)
}

// EffectiveOptions returns the driver options to store for a new network. As in Docker, any value of the encrypted
// option enables encryption, so a false one becomes true.
func EffectiveOptions(requested map[string]string) map[string]string {
	options := map[string]string{}
	maps.Copy(options, requested)
	if _, ok := options[optionEncrypted]; ok && !hasEncryptedOption(options) {
		options[optionEncrypted] = "true"
	}

	return options
}
