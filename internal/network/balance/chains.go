package balance

import (
	"fmt"
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/rule"
)

// portChain balances the published ports of one service and protocol. They share it because the kernel's time to load
// chains with maps grows with the square of their number, and a media server publishes 10,000 ports. A port with other
// options than the one before it begins a new chain.
type portChain struct {
	network.Port // the lowest one; the others have the same tasks and options

	ports []portMapping // sorted, never empty
}

type portMapping struct{ published, target uint16 }

// groupPorts returns the chains for those ports that have backends or a gap.
func groupPorts(ports []network.Port) (chains []*portChain) {
	// A task belongs to one service, so the first backend finds the chain that a port may share.
	type key struct {
		protocol  string
		firstTask netip.Addr
	}
	latest := map[key]*portChain{}

	for _, p := range ports {
		if (len(p.Backends) == 0 && !p.Gap.IsOpen()) || protocols[p.Protocol] == 0 {
			continue
		}

		var first network.Backend // the ports that wait have none, and may all share a chain
		if len(p.Backends) > 0 {
			first = p.Backends[0]
		}

		k := key{p.Protocol, first.Addr}
		c := latest[k]
		if c == nil || !c.fits(p) {
			c = &portChain{Port: p}
			latest[k] = c
			chains = append(chains, c)
		}

		c.ports = append(c.ports, portMapping{p.Published, first.Port})
	}

	return chains
}

// name returns the chain's name, which is that of its lowest port.
func (c *portChain) name() string { return fmt.Sprintf("%s-%d", c.Protocol, c.Published) }

// fits reports whether p has the chain's tasks and options.
func (c *portChain) fits(p network.Port) bool {
	sameTask := func(a, b network.Backend) bool { return a.Addr == b.Addr }
	return c.Publishing.BalancesLike(p.Publishing) && slices.EqualFunc(c.Backends, p.Backends, sameTask)
}

// sameRules reports whether two chains of one name have the same rules.
func (c *portChain) sameRules(o *portChain) bool {
	return c.fits(o.Port) && slices.Equal(c.ports, o.ports)
}

func (c *portChain) isSticky() bool { return c.Publishing != nil && c.Publishing.Sticky }

// slots returns the addresses among which a connection picks one; see [network.StickyTable] for a sticky service.
func (c *portChain) slots() []netip.Addr {
	tasks := make([]netip.Addr, len(c.Backends))
	for i, b := range c.Backends {
		tasks[i] = b.Addr
	}

	if !c.isSticky() {
		return tasks
	}

	var slots []netip.Addr
	for _, i := range network.StickyTable(tasks) {
		slots = append(slots, tasks[i])
	}

	return slots
}

// listenAddrs reports whether the ports are restricted to specific host addresses, and returns the ones in family f.
func (c *portChain) listenAddrs(f network.Family) (addrs []netip.Prefix, restricted bool) {
	if !c.Publishing.IsRestricted() {
		return nil, false
	}

	for _, p := range c.Publishing.At {
		if network.FamilyOf(p.Addr()) == f {
			addrs = append(addrs, p)
		}
	}

	return addrs, true
}

// portRules returns the rules of a chain of published ports. They pick a task at random, or by a hash of the source.
func (w writer) portRules(c *portChain) (rules []rule.Rule) {
	switch addrs, restricted := c.listenAddrs(w.IP); {
	case len(addrs) > 0:
		rules = append(rules, rule.Rule{w.Dest().NotIn(w.Subnets(w.Family, addrs...)), rule.Return})
	case restricted: // to addresses of the other family
		rules = append(rules, rule.Rule{rule.Return})
	}

	// Conntrack forgets a first packet that is dropped, so the client's next attempt is balanced like a new connection.
	if len(c.Backends) == 0 {
		return append(rules, rule.Rule{packetPort.In(w.waiting), rule.Drop})
	}

	return append(rules,
		rule.Rule{rule.Protocol.Is([]byte{protocols[c.Protocol]}), w.DNAT(rule.Join(w.pickTask(c), w.targetPort(c)))},
		// This catches a packet that is in the chain during an update, when the kernel may already have emptied the
		// old map. The client retransmits it. Otherwise it would reach a closed port of the host and be refused.
		rule.Rule{rule.Drop})
}

// pickTask returns the address of the task that gets a new connection.
func (w writer) pickTask(c *portChain) rule.Field {
	var slots []rule.Element
	for i, addr := range c.slots() {
		slots = append(slots, rule.Element{Key: rule.Number(uint32(i)), Value: addr.AsSlice()})
	}

	slot := rule.Random(len(slots))
	if c.isSticky() {
		slot = w.StickySlot()
	}

	return slot.Map(w.Literal(rule.Set{Key: rule.TypeNumber, Value: w.Addr}, slots))
}

// targetPort returns the port in the task.
func (w writer) targetPort(c *portChain) rule.Field {
	if len(c.ports) == 1 {
		return rule.Constant(rule.Port(c.ports[0].target))
	}

	targets := make([]rule.Element, len(c.ports))
	for i, p := range c.ports {
		targets[i] = rule.Element{Key: rule.Port(p.published), Value: rule.Port(p.target)}
	}

	return rule.DestPort.Map(w.Literal(rule.Set{Key: rule.TypePort, Value: rule.TypePort}, targets))
}
