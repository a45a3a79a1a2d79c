package balance

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
)

// family is what of the rules differs between address families.
type family struct {
	network.Family
	nft          nftables.TableFamily
	ip           string // the family's word in rules
	addrTypeName string // the type of its addresses
	loopback     string
	// matchLocal matches the host's own addresses where it is a client of its own. A container's answer to ::1 the kernel drops:
	// what nobody is led to is refused at once, and clients of localhost go on to 127.0.0.1.
	matchLocal string
	linkScope  string // what never leaves a link: multicast, which IPv6 finds link addresses by, and addresses of one link
	// tcpOverhead is a header of IP and one of TCP, in bytes: what a segment leaves of an MTU.
	tcpOverhead int
	addrType    nftables.SetDatatype // of its addresses
	dstOffset   uint32               // where a packet has its destination, in bytes (RFC 791, RFC 8200)
	natFamily   uint32               // the family in rules that translate
	portReg     uint32               // the register behind that of an address
}

var (
	ip4 = family{network.IPv4, nftables.TableFamilyIPv4, "ip", "ipv4_addr", "127.0.0.0/8", "fib daddr type local", "{ 224.0.0.0/4, 255.255.255.255, 169.254.0.0/16 }", 40, nftables.TypeIPAddr, 16, unix.NFPROTO_IPV4, 9}
	ip6 = family{network.IPv6, nftables.TableFamilyIPv6, "ip6", "ipv6_addr", "::1/128", "ip6 daddr != ::1 fib daddr type local", "{ ff00::/8, fe80::/10 }", 60, nftables.TypeIP6Addr, 24, unix.NFPROTO_IPV6, 2}
)

// table is the family's table.
func (f family) table() *nftables.Table { return &nftables.Table{Family: f.nft, Name: tableName} }

// expand puts the family's into a text.
func (f family) expand(text string) string {
	return strings.NewReplacer("$IP", f.ip, "$ADDR", f.addrTypeName, "$LOOPBACK", f.loopback, "$HERE", f.matchLocal, "$LINK", f.linkScope).Replace(text)
}

// mesh is the routing mesh of a family; nil if there is none.
func (s State) mesh(f network.Family) *network.Ingress {
	if f == network.IPv6 {
		return s.Mesh6
	}
	return s.Mesh
}

// families are those that the state has rules for: IPv4, and IPv6 where a network of the host, the routing mesh or a tunnel has it.
// A kernel without IPv6 is not asked for any.
func (s State) families() []family {
	if s.Mesh6 != nil || slices.ContainsFunc(s.Tunnels, func(t Tunnel) bool { return t.From.Is6() }) ||
		slices.ContainsFunc(s.Bridges, func(b Bridge) bool { return b.hasFamily(network.IPv6) }) {
		return []family{ip4, ip6}
	}
	return []family{ip4}
}

// hasFamily says whether the bridge has a subnet of the family.
func (b Bridge) hasFamily(f network.Family) bool {
	return slices.ContainsFunc(b.Subnets[:], func(s BridgeSubnet) bool { return s.Prefix.IsValid() && network.FamilyOf(s.Prefix.Addr()) == f })
}

// hasIPv6 says whether the kernel has IPv6 in the namespace of the calling thread.
func hasIPv6() (bool, error) {
	_, err := os.Stat("/proc/sys/net/ipv6")
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}
