// Package firewall detects packet filters of other programs that block Shoal's traffic.
//
// A packet passes through every nftables table, and a drop in any of them is final. So an accept in Shoal's table
// cannot override the forward chain of dockerd, firewalld or ufw. This package traces a few sample packets through
// the rules that nft lists, finds the chains that drop them, and suggests a command to open each.
//
// In managed mode, a [Watcher] inserts accept rules where those programs expect user rules. It owns the rules that
// carry its comment and never touches any other. Shoal's own tables belong to package balance.
package firewall

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// ownTable is the name of Shoal's tables, see package balance.
const ownTable = "shoal"

// interfacePattern matches all of Shoal's host interfaces, in nft syntax.
const interfacePattern = "shoal*"

// Nft runs the nft program with the given standard input and arguments, and returns its output.
type Nft func(ctx context.Context, input string, args ...string) ([]byte, error)

// Obstacle is a chain that drops Shoal's packets.
type Obstacle struct {
	// Family, Table and Chain name the base chain, such as "ip", "filter", "FORWARD".
	Family, Table, Chain string
	// Owner is the program that manages the chain: "docker", "firewalld", "ufw", or "" if unknown.
	Owner string
	// Why names the cause of the drop: the chain's policy, or the chain with the rule.
	Why string
	// What describes the dropped traffic.
	What []string
	// Possible means that the drop is uncertain, because a rule that cannot be evaluated may accept the packets.
	Possible bool
	// Minor means that only optional ports are closed.
	Minor bool
	// Remedy is a command that lets the packets through.
	Remedy string
}

func (o *Obstacle) String() string {
	verb := "drops"
	if o.Possible {
		verb = "may drop"
	}

	by := ""
	if o.Owner != "" {
		by = " (" + o.Owner + ")"
	}

	return fmt.Sprintf("chain %s of table %s %s%s %s %s, by %s",
		o.Chain, o.Family, o.Table, by, verb, strings.Join(o.What, " and "), o.Why)
}

// Port is a port on which a node listens.
type Port struct {
	// Purpose precedes the number in messages.
	Purpose string
	Number  uint16
	Proto   string
	// Optional means that the traffic has another way.
	Optional bool
}

// Traffic describes the traffic that [Ruleset.Obstacles] checks.
type Traffic struct {
	// Uplink is the interface of the host's default route, or "" if unknown.
	Uplink string
	// Bridged means that frames within a bridge also pass through the host's rules (bridge-nf-call-iptables).
	Bridged bool
	// IPv6 means that a local network or the routing mesh uses IPv6.
	IPv6 bool
	// Ports must be reachable from other nodes. If empty, input chains are not checked.
	Ports []Port
}

// packets returns the sample packets to trace.
func (traffic *Traffic) packets() []packet {
	const bridge, tunnel = "shoal-gw", "shoal-vx"
	all := []packet{
		{
			desc:  "traffic from containers",
			hook:  "forward",
			in:    bridge,
			out:   traffic.Uplink,
			proto: "tcp",
		},
		{
			desc:  "traffic to published ports",
			hook:  "forward",
			in:    traffic.Uplink,
			out:   bridge,
			proto: "tcp",
			dnat:  true,
		},
		{
			desc:  "traffic to tasks on other nodes",
			hook:  "forward",
			in:    traffic.Uplink,
			out:   tunnel,
			proto: "tcp",
			dnat:  true,
		},
		{
			desc:  "traffic from other nodes to tasks",
			hook:  "forward",
			in:    tunnel,
			out:   bridge,
			proto: "tcp",
		},
		{
			desc:       "traffic from other nodes to tasks",
			hook:       "prerouting",
			in:         tunnel,
			proto:      "tcp",
			asymmetric: true,
		},
	}
	if traffic.Bridged {
		all = append(all, packet{
			desc:  "traffic between containers",
			hook:  "forward",
			in:    bridge,
			out:   bridge,
			proto: "tcp",
		})
	}

	if traffic.IPv6 {
		for _, p := range slices.Clone(all) {
			p.desc, p.ipv6 = p.desc+" over IPv6", true
			all = append(all, p)
		}
	}

	for _, p := range traffic.Ports {
		all = append(all, packet{
			desc:     fmt.Sprintf("%s %d/%s", p.Purpose, p.Number, p.Proto),
			hook:     "input",
			in:       traffic.Uplink,
			proto:    p.Proto,
			port:     p.Number,
			optional: p.Optional,
		})
	}

	return all
}

// Obstacles returns the chains of other programs that drop Shoal's packets, in nft's order.
func (r *Ruleset) Obstacles(traffic Traffic) []Obstacle {
	var all []Obstacle
	for _, base := range r.baseChains {
		var found *Obstacle
		var dropped []packet
		for _, p := range traffic.packets() {
			if p.hook != base.hook || base.family == "ip" && p.ipv6 || base.family == "ip6" && !p.ipv6 {
				continue
			}

			typical := tracer{rules: r, packet: p}
			if typical.traceBaseChain(base) != drops {
				continue
			}

			if found == nil {
				found = &Obstacle{
					Family:   base.family,
					Table:    base.table,
					Chain:    base.name,
					Owner:    r.owner(base),
					Why:      typical.culprit,
					Possible: true,
					Minor:    true,
				}
			}

			dropped = append(dropped, p)
			found.Minor = found.Minor && p.optional
			found.What = append(found.What, p.desc)
			optimistic := tracer{rules: r, packet: p, optimistic: true}
			found.Possible = found.Possible && optimistic.traceBaseChain(base) != drops
		}

		if found != nil {
			found.Remedy = remedy(found, base.hook, dropped)
			all = append(all, *found)
		}
	}

	return all
}

// Well-known tables and chains of other programs.
const (
	dockerUser          = "DOCKER-USER"
	ufwForward          = "ufw-user-forward"
	ufwForward6         = "ufw6-user-forward"
	ufwNotLocal         = "ufw-not-local" // drops non-local destinations with a match that nft cannot show
	firewalldTable      = "firewalld"
	firewalldForward    = "filter_FORWARD"
	firewalldPrerouting = "filter_PREROUTING"
)

// owner returns the program that manages a base chain, or "".
func (r *Ruleset) owner(c *chain) string {
	has := func(name string) bool { return r.chains[chainKey{c.family, c.table, name}] != nil }
	switch {
	case c.table == firewalldTable:
		return "firewalld"
	case c.hook == "forward" && has(dockerUser):
		return "docker"
	case has(ufwForward), has(ufwForward6):
		return "ufw"
	}

	return ""
}

// portsRemedy returns a shell command that opens the ports of the dropped packets.
func portsRemedy(o *Obstacle, dropped []packet) string {
	var parts []string
	for _, p := range dropped {
		var part string
		switch {
		case o.Owner == "firewalld":
			part = fmt.Sprintf("--add-port=%d/%s", p.port, p.proto)
		case o.Owner == "ufw":
			part = fmt.Sprintf("ufw allow %d/%s", p.port, p.proto)
		case o.Family == "ip" && o.Table == "filter" && o.Chain == "INPUT":
			part = fmt.Sprintf("iptables -I INPUT -p %s --dport %d -j ACCEPT", p.proto, p.port)
		default:
			part = fmt.Sprintf("nft insert rule %s %s %s %s dport %d accept",
				o.Family, o.Table, o.Chain, p.proto, p.port)
		}

		parts = append(parts, part)
	}

	if o.Owner == "firewalld" {
		return "firewall-cmd --permanent " + strings.Join(parts, " ") + " && firewall-cmd --reload"
	}
	return strings.Join(parts, " && ")
}

// remedy returns a shell command that accepts the traffic that o drops.
func remedy(o *Obstacle, hook string, dropped []packet) string {
	if hook == "input" {
		return portsRemedy(o, dropped)
	}

	insert := strings.Join([]string{"nft insert rule", o.Family, o.Table, o.Chain}, " ")
	switch {
	case o.Owner == "firewalld" && hook == "prerouting":
		return "sed -i 's/^IPv6_rpfilter=.*/IPv6_rpfilter=no/' /etc/firewalld/firewalld.conf && firewall-cmd --reload"
	case hook == "prerouting":
		return fmt.Sprintf(`%s iifname '"%s"' accept`, insert, interfacePattern)
	case o.Owner == "docker":
		return iptablesRemedy(o.Family, dockerUser)
	case o.Owner == "firewalld":
		return "firewall-cmd --permanent --zone=trusted --add-interface=shoal+ && firewall-cmd --reload"
	case o.Owner == "ufw":
		return "ufw route allow in on shoal+ && ufw route allow out on shoal+"
	case o.Family != "inet" && o.Table == "filter" && o.Chain == "FORWARD":
		return iptablesRemedy(o.Family, o.Chain)
	}

	return fmt.Sprintf(`%[1]s iifname '"%[2]s"' accept && %[1]s oifname '"%[2]s"' accept`, insert, interfacePattern)
}

func iptablesRemedy(family, chain string) string {
	program := map[string]string{"ip": "iptables", "ip6": "ip6tables"}[family]
	return fmt.Sprintf("%[1]s -I %[2]s -i shoal+ -j ACCEPT && %[1]s -I %[2]s -o shoal+ -j ACCEPT", program, chain)
}
