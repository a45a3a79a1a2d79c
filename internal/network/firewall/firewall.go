// Package firewall finds what other programs' packet filters do to the packets that Shoal forwards and receives.
//
// The kernel asks every table, and a drop in one of them is final: an accept in Shoal's own table does not help against
// the forward chain of a dockerd, of firewalld or of ufw. This package decides which chain stands in the way, by
// following a few packets through the rules as nft lists them, and which command opens it. It owns the rules that carry
// its comment: with a [Keeper] that manages, it puts them where those programs expect a user's rules, and takes them
// away again. It never touches another rule, and Shoal's own tables are package balance's.
package firewall

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// ownTable is the name of Shoal's tables, see package balance.
const ownTable = "shoal"

// interfacePattern is how nft writes what all of Shoal's interfaces on a host are called.
const interfacePattern = "shoal*"

// Nft runs the program nft with arguments and an input, and returns what it prints.
type Nft func(ctx context.Context, input string, args ...string) ([]byte, error)

// Obstacle is a chain that drops packets of ours.
type Obstacle struct {
	// Family, Table and Chain name the chain that is hooked into the kernel: "ip", "filter", "FORWARD".
	Family, Table, Chain string
	// Owner is the program whose chain it is: "docker", "firewalld", "ufw"; "" if that is not known.
	Owner string
	// Why is what drops: "its policy", or a rule of which chain.
	Why string
	// What are the packets, in words.
	What []string
	// Possible says that a rule was met of which it cannot be told whether it lets the packets through.
	Possible bool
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

	return fmt.Sprintf("chain %s of table %s %s%s %s %s, by %s", o.Chain, o.Family, o.Table, by, verb, strings.Join(o.What, " and "), o.Why)
}

// Ports are those that a node receives on: the swarm's own, TCP, and that of the tunnels, UDP.
type Ports struct{ Swarm, Tunnels uint16 }

// Question is what [Ruleset.Obstacles] looks for.
type Question struct {
	// Uplink is the interface of the host's default route; "" if it is not known.
	Uplink string
	// Bridged says that frames between containers of one bridge pass the host's rules, too (bridge-nf-call-iptables).
	Bridged bool
	// IPv6 says that a network of the host or the routing mesh has IPv6.
	IPv6 bool
	// Ports are those that other nodes must reach; nil asks for none.
	Ports *Ports
}

// packets are what is followed, by the hook that it passes.
func (q *Question) packets() []packet {
	const bridge, tunnel = "shoal-gw", "shoal-vx"
	all := []packet{
		{
			desc:  "what containers send",
			hook:  "forward",
			in:    bridge,
			out:   q.Uplink,
			proto: "tcp",
		},
		{
			desc:  "what is sent to published ports",
			hook:  "forward",
			in:    q.Uplink,
			out:   bridge,
			proto: "tcp",
			dnat:  true,
		},
		{
			desc:  "what goes to tasks of other nodes",
			hook:  "forward",
			in:    q.Uplink,
			out:   tunnel,
			proto: "tcp",
			dnat:  true,
		},
		{
			desc:  "what comes from other nodes for tasks",
			hook:  "forward",
			in:    tunnel,
			out:   bridge,
			proto: "tcp",
		},
		{
			desc:       "what comes from other nodes for tasks",
			hook:       "prerouting",
			in:         tunnel,
			proto:      "tcp",
			asymmetric: true,
		},
	}
	if q.Bridged {
		all = append(all, packet{
			desc:  "what containers send each other",
			hook:  "forward",
			in:    bridge,
			out:   bridge,
			proto: "tcp",
		})
	}

	if q.IPv6 {
		for _, p := range slices.Clone(all) {
			p.desc, p.ipv6 = p.desc+" over IPv6", true
			all = append(all, p)
		}
	}

	if q.Ports != nil {
		all = append(all,
			packet{
				desc:  fmt.Sprintf("the swarm's port %d/tcp", q.Ports.Swarm),
				hook:  "input",
				in:    q.Uplink,
				proto: "tcp",
				port:  q.Ports.Swarm,
			},
			packet{
				desc:  fmt.Sprintf("tunnels, port %d/udp", q.Ports.Tunnels),
				hook:  "input",
				in:    q.Uplink,
				proto: "udp",
				port:  q.Ports.Tunnels,
			},
		)
	}

	return all
}

// Obstacles are the chains of others that drop packets of ours, in the order in which nft lists them.
func (r *Ruleset) Obstacles(q Question) []Obstacle {
	var all []Obstacle
	for _, base := range r.baseChains {
		var found *Obstacle
		for _, p := range q.packets() {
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
				}
			}

			found.What = append(found.What, p.desc)
			optimistic := tracer{rules: r, packet: p, optimistic: true}
			found.Possible = found.Possible && optimistic.traceBaseChain(base) != drops
		}

		if found != nil {
			found.Remedy = remedy(found, base.hook, q.Ports)
			all = append(all, *found)
		}
	}

	return all
}

// Chains that programs leave to the host's user.
const (
	dockerUser          = "DOCKER-USER"
	ufwForward          = "ufw-user-forward"
	ufwForward6         = "ufw6-user-forward"
	ufwNotLocal         = "ufw-not-local" // drops what is for others' addresses, by a match that nft does not spell out
	firewalldTable      = "firewalld"
	firewalldForward    = "filter_FORWARD"
	firewalldPrerouting = "filter_PREROUTING"
)

// owner says whose a base chain is.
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

// remedy is the command that lets pass what an obstacle drops.
func remedy(o *Obstacle, hook string, ports *Ports) string {
	each := func(format string, args ...any) string { return fmt.Sprintf(format, args...) }
	if hook == "input" {
		p := *ports
		switch {
		case o.Owner == "firewalld":
			return each("firewall-cmd --permanent --add-port=%d/tcp --add-port=%d/udp && firewall-cmd --reload", p.Swarm, p.Tunnels)
		case o.Owner == "ufw":
			return each("ufw allow %d/tcp && ufw allow %d/udp", p.Swarm, p.Tunnels)
		case o.Family == "ip" && o.Table == "filter" && o.Chain == "INPUT":
			return each("iptables -I INPUT -p tcp --dport %d -j ACCEPT && iptables -I INPUT -p udp --dport %d -j ACCEPT", p.Swarm, p.Tunnels)
		}

		insert := strings.Join([]string{"nft insert rule", o.Family, o.Table, o.Chain}, " ")
		return each("%s tcp dport %d accept && %s udp dport %d accept", insert, p.Swarm, insert, p.Tunnels)
	}

	insert := strings.Join([]string{"nft insert rule", o.Family, o.Table, o.Chain}, " ")
	switch {
	case o.Owner == "firewalld" && hook == "prerouting":
		return "sed -i 's/^IPv6_rpfilter=.*/IPv6_rpfilter=no/' /etc/firewalld/firewalld.conf && firewall-cmd --reload"
	case hook == "prerouting":
		return each(`%s iifname '"%s"' accept`, insert, interfacePattern)
	case o.Owner == "docker":
		return iptablesRemedy(o.Family, dockerUser)
	case o.Owner == "firewalld":
		return "firewall-cmd --permanent --zone=trusted --add-interface=shoal+ && firewall-cmd --reload"
	case o.Owner == "ufw":
		return "ufw route allow in on shoal+ && ufw route allow out on shoal+"
	case o.Family != "inet" && o.Table == "filter" && o.Chain == "FORWARD":
		return iptablesRemedy(o.Family, o.Chain)
	}

	return each(`%s iifname '"%s"' accept && %s oifname '"%s"' accept`, insert, interfacePattern, insert, interfacePattern)
}

func iptablesRemedy(family, chain string) string {
	program := map[string]string{"ip": "iptables", "ip6": "ip6tables"}[family]
	return fmt.Sprintf("%[1]s -I %[2]s -i shoal+ -j ACCEPT && %[1]s -I %[2]s -o shoal+ -j ACCEPT", program, chain)
}
