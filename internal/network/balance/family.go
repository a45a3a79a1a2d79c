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

// family holds the parts of the ruleset that differ between IPv4 and IPv6.
type family struct {
	network.Family
	nft          nftables.TableFamily
	ip           string // nft keyword: ip or ip6
	addrTypeName string
	loopback     string
	// matchLocal matches the host's connections to itself. It excludes ::1, because the kernel would drop a
	// container's reply. The connection is refused at once instead, and clients of localhost fall back to 127.0.0.1.
	matchLocal string
	linkScope  string // multicast, which neighbor discovery needs, and link-local addresses
	// tcpOverhead is the size of the IP and TCP headers in bytes: the MTU minus the MSS.
	tcpOverhead int
	addrType    nftables.SetDatatype
	dstOffset   uint32 // byte offset of the destination address (RFC 791, RFC 8200)
	natFamily   uint32
}

var (
	ip4 = family{
		Family:       network.IPv4,
		nft:          nftables.TableFamilyIPv4,
		ip:           "ip",
		addrTypeName: "ipv4_addr",
		loopback:     "127.0.0.0/8",
		matchLocal:   "fib daddr type local",
		linkScope:    "{ 224.0.0.0/4, 255.255.255.255, 169.254.0.0/16 }",
		tcpOverhead:  40,
		addrType:     nftables.TypeIPAddr,
		dstOffset:    16,
		natFamily:    unix.NFPROTO_IPV4,
	}
	ip6 = family{
		Family:       network.IPv6,
		nft:          nftables.TableFamilyIPv6,
		ip:           "ip6",
		addrTypeName: "ipv6_addr",
		loopback:     "::1/128",
		matchLocal:   "ip6 daddr != ::1 fib daddr type local",
		linkScope:    "{ ff00::/8, fe80::/10 }",
		tcpOverhead:  60,
		addrType:     nftables.TypeIP6Addr,
		dstOffset:    24,
		natFamily:    unix.NFPROTO_IPV6,
	}
)

func (f family) table() *nftables.Table { return &nftables.Table{Family: f.nft, Name: tableName} }

// expand replaces the family's placeholders in a ruleset template.
func (f family) expand(text string) string {
	return strings.NewReplacer(
		"$IP", f.ip,
		"$ADDR", f.addrTypeName,
		"$LOOPBACK", f.loopback,
		"$HERE", f.matchLocal,
		"$LINK", f.linkScope,
	).Replace(text)
}

// mesh returns the routing mesh of family f, or nil.
func (s State) mesh(f network.Family) *network.Ingress {
	if f == network.IPv6 {
		return s.Mesh6
	}
	return s.Mesh
}

// families returns the families that need rules: IPv4, plus IPv6 if a bridge, the mesh or a tunnel uses it. So a
// kernel without IPv6 never gets IPv6 rules.
func (s State) families() []family {
	if s.Mesh6 != nil || slices.ContainsFunc(s.Tunnels, func(t Tunnel) bool { return t.From.Is6() }) ||
		slices.ContainsFunc(s.Bridges, func(b Bridge) bool { return b.hasFamily(network.IPv6) }) {
		return []family{ip4, ip6}
	}
	return []family{ip4}
}

// hasFamily reports whether the bridge has a subnet in family f.
func (b Bridge) hasFamily(f network.Family) bool {
	return slices.ContainsFunc(b.Subnets[:], func(s BridgeSubnet) bool {
		return s.Prefix.IsValid() && network.FamilyOf(s.Prefix.Addr()) == f
	})
}

// hasIPv6 reports whether the kernel has IPv6 in the calling thread's namespace.
func hasIPv6() (bool, error) {
	_, err := os.Stat("/proc/sys/net/ipv6")
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}
