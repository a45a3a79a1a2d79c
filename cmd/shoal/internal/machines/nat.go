package machines

import (
	"cmp"
	"errors"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// sameNetworkBits is the prefix within which two private addresses count as one network, such as a cloud's.
const sameNetworkBits = 16

// guessNAT marks the machines that have only private addresses, if the swarm is at one that is not. s is nil for a new
// swarm. The guess chooses roles; the manager sees the truth when a machine joins.
func guessNAT(machines []*machine, s *swarmView) {
	var swarmAddr netip.Addr
	var serverAddrs []netip.Addr
	for _, m := range machines {
		if a, _ := netip.ParseAddr(m.founderAddr()); !cluster.IsPrivate(a) && m.role != swarm.NodeRoleWorker {
			swarmAddr = cmp.Or(swarmAddr, a)
			serverAddrs = append(serverAddrs, m.facts.Addrs...)
		}
	}

	if s != nil && len(s.managers()) > 0 {
		swarmAddr, _ = netip.ParseAddr(s.managers()[0].Status.Addr)
	}

	isOutside := func(a netip.Addr) bool { return a.Is4() && !cluster.IsPrivate(a) }
	for _, m := range machines {
		given, _ := netip.ParseAddr(m.addr)
		near, _ := m.sshAddr.Prefix(sameNetworkBits)
		isNearServer := m.sshAddr.IsPrivate() && slices.ContainsFunc(serverAddrs, near.Contains)
		canBeCalled := isOutside(given) || slices.ContainsFunc(m.facts.Addrs, isOutside) || isNearServer

		m.seemsBehindNAT = isOutside(swarmAddr) && len(m.facts.Addrs) > 0 && !canBeCalled && m.facts.Docker == nil
	}
}

// checkNAT refuses what a new machine cannot do behind NAT.
func (u *upRun) checkNAT(m *machine) error {
	const forwarded = "if its router forwards the swarm's ports, add ,addr=OUTER-IP"
	switch {
	case !m.seemsBehindNAT || u.force:
		return nil
	case m.joinsAs == swarm.NodeRoleManager:
		return errors.New("it is behind NAT, and every node must be able to call a manager\n" +
			"remove role=manager; or, " + forwarded)
	case u.swarm == nil && u.encrypt != nil && !*u.encrypt:
		return errors.New("it is behind NAT, which only encrypted tunnels pass\n" +
			"remove --encrypt=false; or, " + forwarded)
	}
	return nil
}
