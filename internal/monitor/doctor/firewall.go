package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/network/firewall"
)

// The checks of other programs' firewalls. The last two are shown only for a closed port.
const (
	CheckFirewall    = "firewall"
	CheckEdgePorts   = "edge ports"
	CheckConsolePort = "console port"
)

const (
	// maxTracedPorts limits the time that published ranges take.
	maxTracedPorts = 5000
	// maxNamedPorts limits the ports in one finding, and the findings about single ports.
	maxNamedPorts = 20
)

// PublishedPort is a port of the host that leads to a container.
type PublishedPort = firewall.Published

// DescribeTraffic returns the traffic that the host's firewall must forward.
func (h *Host) DescribeTraffic(f *Facts) firewall.Traffic {
	bridged, _ := h.readFile("proc/sys/net/bridge/bridge-nf-call-iptables")
	uplink := h.uplink()
	if uplink == "" && f.TunnelAddr.IsValid() {
		uplink = h.InterfaceWithAddr(f.TunnelAddr)
	}

	return firewall.Traffic{Uplink: uplink, Bridged: bridged == "1", IPv6: f.IPv6}
}

// listSwarmPorts returns the ports that other nodes must reach.
func listSwarmPorts(f *Facts) []firewall.Port {
	ports := []firewall.Port{
		{Purpose: "the swarm's port", Number: f.Port, Proto: "tcp"},
		{Purpose: "tunnels, port", Number: f.TunnelPort, Proto: "udp"},
		{
			Purpose:  "direct copies of images and volumes, port",
			Number:   f.EncryptedPort,
			Proto:    "tcp",
			Optional: true,
		},
	}

	if f.UsesEncryption || !f.Member { // the swarm that it will join may encrypt
		ports = append(ports, firewall.Port{
			Purpose:  "encrypted tunnels, port",
			Number:   f.EncryptedPort,
			Proto:    "udp",
			Optional: !f.Member,
		})
	}

	return ports
}

func newPublicPort(owner string, number uint16) firewall.Port {
	return firewall.Port{
		Purpose: "the " + owner + "'s port",
		Number:  number,
		Proto:   "tcp",
		Public:  true,
	}
}

func (h *Host) readFirewall(ctx context.Context) (*firewall.Ruleset, error) {
	return firewall.Read(ctx, func(ctx context.Context, input string, args ...string) ([]byte, error) {
		return h.Run(ctx, input, "nft", args...)
	})
}

// ExamineFirewall traces the forwarded traffic, and each port that Shoal opens, through other programs' rules.
func (h *Host) ExamineFirewall(ctx context.Context, f *Facts) []Finding {
	if !h.Superuser {
		return finding(CheckFirewall, Warning, "sudo shoal doctor", "only root may read the packet filter")
	}

	rules, err := h.readFirewall(ctx)
	if unread, lacksNft := errors.AsType[*firewall.NoNftError](err); lacksNft {
		found := unread.Error()
		if unread.DropsForwarded && (f.FirewallManaged || f.WillManageFirewall) {
			found += `. Without nft, "manage" cannot open them, and published ports do not answer`
		}

		return finding(CheckFirewall, Warning, h.System().InstallCommand("nftables"), "%s", found)
	}
	if err != nil {
		return finding(CheckFirewall, Warning, "nft list ruleset", "%s", err)
	}

	if f.WillManageFirewall {
		rules = rules.Managed()
	}

	traffic := h.DescribeTraffic(f)
	all := append(h.checkObstacles(rules, traffic, f), checkPublished(rules, traffic, f.Published)...)
	if legacy, _ := h.readFile("proc/net/ip_tables_names"); strings.Contains(legacy, "filter") {
		all = append(all, finding(CheckFirewall, Warning, "iptables-legacy -S FORWARD",
			"iptables-legacy has rules that cannot be read here: check that they accept packets on shoal+")...)
	}

	if len(all) == 0 {
		all = okFinding(CheckFirewall, "no rule drops forwarded packets")
	}
	if last := &all[len(all)-1]; last.Level == OK && f.FirewallManaged {
		last.Found += `; "firewall" is "manage"`
	}

	return all
}

func (h *Host) checkObstacles(rules *firewall.Ruleset, traffic firewall.Traffic, f *Facts) (all []Finding) {
	report := func(check string, obstacles []firewall.Obstacle) {
		for _, o := range obstacles {
			level := Failure
			if o.Possible || o.Minor {
				level = Warning
			}

			// ufw has a chain for each address family, and one command for both.
			remedy := o.Remedy(h.Root)
			if !slices.ContainsFunc(all, func(f Finding) bool { return f.Remedy == remedy && f.Level == level }) {
				all = append(all, finding(check, level, remedy, "%s", o.String())...)
			}
		}
	}

	report(CheckFirewall, rules.PortObstacles(traffic, listSwarmPorts(f)...))
	report(CheckFirewall, rules.Obstacles(traffic))
	if f.ServesEdge {
		report(CheckEdgePorts, rules.PortObstacles(traffic, newPublicPort("edge", 80), newPublicPort("edge", 443)))
	}
	if f.ConsolePort != 0 {
		report(CheckConsolePort, rules.PortObstacles(traffic, newPublicPort("console", f.ConsolePort)))
	}

	return all
}

// portFindings collects the ports of which the same is to be said. Their names follow Found.
type portFindings struct {
	findings []Finding
	ports    [][]string
}

func (pf *portFindings) add(port string, level Level, remedy, found string) {
	f := finding(CheckFirewall, level, remedy, "%s", found)[0]
	if i := slices.Index(pf.findings, f); i >= 0 {
		pf.ports[i] = append(pf.ports[i], port)
	} else {
		pf.findings, pf.ports = append(pf.findings, f), append(pf.ports, []string{port})
	}
}

// limitPorts returns the ports to trace, in order and each once, and takes note of the rest.
func (pf *portFindings) limitPorts(ports []PublishedPort) []PublishedPort {
	ports = slices.Compact(slices.SortedFunc(slices.Values(ports), func(a, b PublishedPort) int {
		return cmp.Or(cmp.Compare(a.Number, b.Number), cmp.Compare(a.Proto, b.Proto))
	}))

	traced := min(len(ports), maxTracedPorts)
	for _, port := range ports[traced:] {
		pf.add(port.String(), Warning, "", "too many published ports to trace; left out are")
	}
	return ports[:traced]
}

func (pf *portFindings) list() []Finding {
	all := slices.Clone(pf.findings)
	for i := range all {
		all[i].Found += " " + text.ListSome(pf.ports[i], maxNamedPorts)
	}
	return all
}

// checkPublished names the published ports that the admin's rules close or limit, and those that they only seem to.
func checkPublished(rules *firewall.Ruleset, traffic firewall.Traffic, ports []PublishedPort) (open []Finding) {
	if rules.IsEmpty() {
		return nil
	}

	var found portFindings
	for _, port := range found.limitPorts(ports) {
		passage, denier := rules.TracePort(traffic, port), rules.FindIdleDenial(traffic, port)
		switch {
		case denier != "" && len(open) < maxNamedPorts:
			open = append(open, describeIdleDenial(port, denier, traffic.Uplink)...)
		case denier != "":
			found.add(port.String(), Warning, "", "also open in spite of "+denier+":")
		case passage.Chain == "", passage.ByDefault: // open, or closed by a default, which is an obstacle
		case passage.Closed:
			found.add(port.String(), Warning, passage.ListCommand, "chain "+passage.Chain+" closes the published")
		default:
			found.add(port.String(), OK, "", "chain "+passage.Chain+" may keep some clients from the published")
		}
	}

	return append(open, found.list()...)
}

func describeIdleDenial(port PublishedPort, denier, uplink string) []Finding {
	found := fmt.Sprintf("%s denies %s, but that port is published and open: rules for incoming traffic "+
		"do not see it. Give its service the label shoal.publish.from.%d", denier, port, port.Number)
	if denier != "ufw" {
		return finding(CheckFirewall, Warning, "", "%s", found)
	}

	way := "in on " + uplink
	if uplink == "" {
		way = "out on shoal+"
	}

	remedy := fmt.Sprintf("ufw route prepend deny %s to any port %d proto %s", way, port.Target, port.Proto)
	return finding(CheckFirewall, Warning, remedy, "%s, or close port %d of all containers with 'ufw route deny'",
		found, port.Target)
}

// ListDockerOnlyGuards is [firewall.Ruleset.ListDockerOnlyGuards]. Rules that cannot be read are not opened either.
func (h *Host) ListDockerOnlyGuards(ctx context.Context, subnets []netip.Prefix) []string {
	rules, err := h.readFirewall(ctx)
	if err != nil {
		return nil
	}
	return rules.ListDockerOnlyGuards(subnets)
}

// ReadPortGuards returns a function that reports whether the admin's rules keep some IPv4 clients from a port. Rules
// that cannot be read are not opened either.
func (h *Host) ReadPortGuards(ctx context.Context) func(PublishedPort) bool {
	rules, err := h.readFirewall(ctx)
	if err != nil {
		return func(PublishedPort) bool { return false }
	}

	rules, traffic := rules.Managed(), h.DescribeTraffic(&Facts{})
	return func(port PublishedPort) bool { return rules.TracePort(traffic, port).Chain != "" }
}

// ListContainerPorts returns the ports that containers publish on other addresses than the loopback's.
func ListContainerPorts(containers []container.Summary) (ports []PublishedPort) {
	for _, c := range containers {
		for _, p := range c.Ports {
			if p.PublicPort != 0 && !p.IP.IsLoopback() {
				ports = append(ports, PublishedPort{Proto: p.Type, Number: p.PublicPort, Target: p.PrivatePort})
			}
		}
	}
	return ports
}
