package tunnelcheck

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/network/probe"
)

// vmwareDriver is the driver of VMware's network card. Its checksum offload damages VXLAN packets, and NSX takes those
// to port 4789 for its own. See moby/moby#41775.
const vmwareDriver = "vmxnet3"

// interfaceName matches the names that are safe in a command which a person pastes into a shell.
var interfaceName = regexp.MustCompile(`^[\w.@-]{0,15}$`)

// checkEnd refuses a node's description of its end unless the rounds and the remedies can use it.
func checkEnd(e probe.End) error {
	if e.MTU <= probe.MinSize || e.MTU > 65535 || !interfaceName.MatchString(e.Uplink.Name) {
		return fmt.Errorf("its tunnel has the MTU %d on the interface %q", e.MTU, e.Uplink.Name)
	}
	if zone := e.Addr.Addr().Zone(); !interfaceName.MatchString(zone) {
		return fmt.Errorf("its tunnel's address has the zone %q", zone)
	}

	return nil
}

// fault is what is wrong with a direction. A greater one is reported first.
type fault int

const (
	noFault fault = iota
	unevenMTUs
	smallPath
	badChecksums
	closedPort
)

func (d *direction) fault() fault {
	switch {
	case d.works():
		return noFault
	case d.corrupt >= attempts, d.largest == 0 && d.bare:
		return badChecksums
	case d.largest == 0:
		return closedPort
	case d.largest >= d.to.end.MTU:
		return unevenMTUs
	}

	return smallPath
}

// judge returns the verdict on a tunnel: the worse of its directions' faults, with the way out.
func judge(there, back *direction) shoalapi.Tunnel {
	worst := slices.MaxFunc([]*direction{there, back}, func(a, b *direction) int {
		return cmp.Or(cmp.Compare(a.fault(), b.fault()), cmp.Compare(b.largest, a.largest))
	})
	bothWays := there.fault() == back.fault()

	verdict := shoalapi.Tunnel{Status: shoalapi.TunnelBroken}
	switch worst.fault() {
	case noFault:
		verdict.Status = shoalapi.TunnelOK
		verdict.Found = fmt.Sprintf("%d bytes arrive both ways", worst.largest)
		if worst.from.end.Encrypted {
			verdict.Found += ", encrypted"
		}
	case unevenMTUs:
		verdict.Status = shoalapi.TunnelUneven
		verdict.Found, verdict.Remedy = worst.describeUnevenMTUs()
	case smallPath:
		verdict.Found, verdict.Remedy = worst.describeSmallPath(bothWays)
	case badChecksums:
		verdict.Found, verdict.Remedy = worst.describeBadChecksums(bothWays)
	case closedPort:
		verdict.Found = worst.describeClosedPort(bothWays)
	}

	return verdict
}

// describeWay returns "from a to b", or "between a and b".
func (d *direction) describeWay(bothWays bool) string {
	if bothWays {
		return fmt.Sprintf("between %s and %s", d.from.Name, d.to.Name)
	}

	return fmt.Sprintf("from %s to %s", d.from.Name, d.to.Name)
}

func (d *direction) describeClosedPort(bothWays bool) string {
	if d.from.IsBehindNAT || d.to.IsBehindNAT {
		return fmt.Sprintf("no packet arrives %s; %s", d.describeWay(bothWays), d.explainNAT())
	}

	from, to := d.from.end.Addr, d.to.end.Addr
	ports := fmt.Sprintf("%d/udp from %s to %s", to.Port(), from.Addr(), to.Addr())
	if bothWays {
		ports = fmt.Sprintf("%d/udp between %s and %s", to.Port(), from.Addr(), to.Addr())
		if from.Port() != to.Port() {
			ports = fmt.Sprintf("%d/udp and %s", from.Port(), ports)
		}
	}

	found := fmt.Sprintf("no packet arrives %s; open %s, in the hosts' firewalls and in the provider's",
		d.describeWay(bothWays), ports)
	if !d.from.end.Encrypted && (d.from.end.Uplink.Driver == vmwareDriver || d.to.end.Uplink.Driver == vmwareDriver) {
		found += fmt.Sprintf("; on VMware, also try '%s', and under NSX create the swarm with "+
			"'swarm init --data-path-port 7789'", d.from.offloadCommand())
	}

	return found
}

// sidesOfNAT returns a side that is behind NAT, if any is, and the other.
func (d *direction) sidesOfNAT() (inside, other *side) {
	if d.from.IsBehindNAT {
		return d.from, d.to
	}
	return d.to, d.from
}

// explainNAT returns the cause of silence in a tunnel with an end behind NAT, and the way out.
func (d *direction) explainNAT() string {
	inside, other := d.sidesOfNAT()
	switch {
	case !inside.end.Encrypted:
		return fmt.Sprintf("%s is behind NAT, which only encrypted tunnels pass: run '%s'",
			inside.Name, shoalapi.EncryptCommand)
	case d.via != "":
		return fmt.Sprintf("both are behind NAT, and need their tunnels to the relay %s", d.via)
	case other.IsBehindNAT:
		return "both are behind NAT, and no manager relays between them at the moment"
	}

	return fmt.Sprintf("%s is behind NAT, and its UDP to %s is blocked: open that port to all addresses; if the "+
		"network of %[1]s lets no UDP out, join all nodes over a VPN that can use TCP, as with addr=tailscale0",
		inside.Name, other.end.Addr)
}

func (d *direction) describeBadChecksums(bothWays bool) (found, remedy string) {
	fate := "arrive with wrong checksums"
	if d.corrupt == 0 {
		fate = "arrive only if they have no checksum"
	}

	found = fmt.Sprintf("packets %s %s, as with the checksum offload of VMware's %s; turn that off %s, and in the "+
		"settings for the next boot, or else create the swarm with 'swarm init --data-path-port 7789'",
		d.describeWay(bothWays), fate, vmwareDriver, d.describeSenders(bothWays))
	return found, d.from.offloadCommand()
}

func (d *direction) describeSmallPath(bothWays bool) (found, remedy string) {
	path := d.largest + d.from.end.Overhead
	narrow, where := d.from, d.describeSenders(true)
	if inside, other := d.sidesOfNAT(); inside.IsBehindNAT && !other.IsBehindNAT {
		narrow, where = inside, fmt.Sprintf("on %s, whose line may use PPPoE or DS-Lite", inside.Name)
	}
	if d.via != "" {
		where = fmt.Sprintf("on the one whose tunnel to %s is as narrow", d.via)
	}

	found = fmt.Sprintf("small packets arrive %s, %d bytes do not; the path carries %d with the tunnel's headers; "+
		"lower the MTU %s, and in the settings for the next boot", d.describeWay(bothWays), d.from.end.MTU, path, where)
	return found, narrow.mtuCommand(path)
}

func (d *direction) describeUnevenMTUs() (found, remedy string) {
	found = fmt.Sprintf("%s sends up to %d bytes, and %s takes %d: TCP adapts, but larger UDP packets are lost; "+
		"lower the MTU %s", d.from.Name, d.from.end.MTU, d.to.Name, d.to.end.MTU, d.describeSenders(false))
	return found, d.from.mtuCommand(d.to.end.Uplink.MTU)
}

// describeSenders says where a command for the sender's interface is to be run: there, or on both nodes.
func (d *direction) describeSenders(both bool) string {
	switch {
	case !both:
		return "on " + d.from.Name
	case d.from.uplink() != d.to.uplink():
		return fmt.Sprintf("on %s, and that of %s on %s", d.from.Name, d.to.uplink(), d.to.Name)
	}

	return "on both"
}

func (s *side) uplink() string { return cmp.Or(s.end.Uplink.Name, "INTERFACE") }

func (s *side) mtuCommand(mtu int) string {
	return fmt.Sprintf("ip link set %s mtu %d", s.uplink(), mtu)
}

func (s *side) offloadCommand() string {
	return fmt.Sprintf("ethtool -K %s tx-checksum-ip-generic off", s.uplink())
}
