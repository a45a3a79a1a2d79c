// Package firewall detects packet filters of other programs that block Shoal's traffic.
//
// A packet passes through every nftables table, and a drop in any of them is final. So an accept in Shoal's table
// cannot override the forward chain of dockerd, firewalld or ufw. This package traces a few sample packets through
// the rules that nft lists, finds the chains that drop them, and suggests a command to open each.
//
// In managed mode, a [Watcher] overrules defaults, and no rule of the admin. It keeps two accepts in iptables' FORWARD,
// after the specific rules, which include DOCKER-USER and ufw's, and before a final catch-all. firewalld is asked for a
// zone. Tables that were written with nft stay as they are, as they do under Docker. The Watcher owns the rules that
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
	// Possible means that the drop is uncertain, because a rule that cannot be evaluated may accept the packets.
	Possible bool
	// Minor means that only optional ports are closed.
	Minor bool

	base    *chain
	owner   string // see [Ruleset.owner]
	dropped []packet
	fate    // of the packet that is dropped first
}

func (o *Obstacle) String() string {
	verb := "drops"
	if o.Possible {
		verb = "may drop"
	}

	by := ""
	if o.owner != "" {
		by = " (" + o.owner + ")"
	}

	var what []string
	for _, p := range o.dropped {
		what = append(what, p.desc)
	}

	why := "its policy"
	if o.culprit == o.base {
		why = "one of its rules"
	} else if o.culprit != nil {
		why = "a rule of chain " + o.culprit.name
	}

	return fmt.Sprintf("chain %s of table %s%s %s %s, by %s",
		o.base.name, o.base.tableKey, by, verb, strings.Join(what, " and "), why)
}

// Port is a port on which a node listens.
type Port struct {
	// Purpose precedes the number in messages.
	Purpose string
	Number  uint16
	Proto   string
	// Optional means that the traffic has another way.
	Optional bool
	// Public means that clients use it, in both address families.
	Public bool
}

// Traffic describes the traffic that [Ruleset.Obstacles] checks.
type Traffic struct {
	// Uplink is the interface that leads to clients, or "" if unknown.
	Uplink string
	// Bridged means that frames within a bridge also pass through the host's rules (bridge-nf-call-iptables).
	Bridged bool
	// IPv6 means that a local network or the routing mesh uses IPv6.
	IPv6 bool
}

const bridge, tunnel = "shoal-gw", "shoal-vx"

// packets returns the samples of forwarded traffic.
func (traffic *Traffic) packets() []packet {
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
			desc:       "traffic from other nodes to tasks",
			hook:       "forward",
			in:         tunnel,
			asymmetric: true,
			out:        bridge,
			proto:      "tcp",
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

	return traffic.inEachFamily(all...)
}

// inEachFamily returns the packets, followed by their twins if IPv6 is in use.
func (traffic *Traffic) inEachFamily(packets ...packet) []packet {
	all := slices.Clone(packets)
	if traffic.IPv6 {
		for _, p := range packets {
			p.desc, p.ipv6 = p.desc+" over IPv6", true
			all = append(all, p)
		}
	}

	return all
}

func (traffic *Traffic) newInput(p Port) packet {
	return packet{
		desc:         fmt.Sprintf("%s %d/%s", p.Purpose, p.Number, p.Proto),
		hook:         "input",
		in:           traffic.Uplink,
		proto:        p.Proto,
		port:         p.Number,
		originalPort: p.Number,
		optional:     p.Optional,
	}
}

// Obstacles returns the chains of other programs that drop the packets that Shoal forwards, in nft's order.
func (r *Ruleset) Obstacles(traffic Traffic) []Obstacle { return r.findObstacles(traffic.packets()) }

// PortObstacles returns the chains that drop packets to the host's own ports, in nft's order.
func (r *Ruleset) PortObstacles(traffic Traffic, ports ...Port) []Obstacle {
	var packets []packet
	for _, port := range ports {
		if p := traffic.newInput(port); port.Public {
			packets = append(packets, traffic.inEachFamily(p)...)
		} else {
			packets = append(packets, p)
		}
	}

	return r.findObstacles(packets)
}

// findObstacles returns up to two for a chain, since its default and its specific rules have different remedies.
func (r *Ruleset) findObstacles(packets []packet) []Obstacle {
	var all []Obstacle
	for _, base := range r.baseChains {
		for _, p := range packets {
			f := r.trace(base, p)
			if !f.isDropped {
				continue
			}

			isAlike := func(o Obstacle) bool { return o.base == base && o.isDeliberate == f.isDeliberate }
			i := slices.IndexFunc(all, isAlike)
			if i < 0 {
				i = len(all)
				all = append(all, Obstacle{base: base, owner: r.owner(base)})
			}

			all[i].add(p, f)
		}
	}

	return all
}

func (o *Obstacle) add(p packet, f fate) {
	isFirst := len(o.dropped) == 0
	if isFirst || f.index < o.index {
		o.fate = f
	}

	o.dropped = append(o.dropped, p)
	o.Minor = (isFirst || o.Minor) && p.optional
	o.Possible = (isFirst || o.Possible) && !f.isCertain
}

// Well-known chains of other programs.
const (
	dockerUser  = "DOCKER-USER"
	ufwForward  = "ufw-user-forward"
	ufwForward6 = "ufw6-user-forward"
	ufwNotLocal = "ufw-not-local" // drops non-local destinations with a match that nft cannot show
)

// owner returns the program that manages a base chain: "docker", "firewalld", "ufw", or "" if unknown.
func (r *Ruleset) owner(c *chain) string {
	has := func(name string) bool { return r.chains[chainKey{c.tableKey, name}] != nil }
	switch {
	case c.tableKey == firewalldTable:
		return "firewalld"
	case c.hook == "forward" && has(dockerUser):
		return "docker"
	case has(ufwForward), has(ufwForward6):
		return "ufw"
	}

	return ""
}
