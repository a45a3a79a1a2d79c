package machines

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/cmd/shoal/internal/encrypt"
	"shoal.dev/shoal/internal/cluster"
)

// sameNetworkBits is the prefix within which two private addresses count as one network, such as a cloud's.
const sameNetworkBits = 16

// guessNAT marks the machines that have only private addresses, if the swarm is at one that is not. s is nil for a new
// swarm. The guess chooses the founder; [upRun.settleNAT] learns the truth.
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

// checkNAT refuses a founder behind NAT, which would give the swarm its private address. Other managers are tried when
// they join.
func (u *upRun) checkNAT(m *machine) error {
	if !m.seemsBehindNAT || u.force || u.swarm != nil || m != founder(u.machines) {
		return nil
	}

	return errors.New("it is behind NAT, and every node must be able to call a manager\n" +
		"remove role=manager; or, if its router forwards the swarm's ports, add ,addr=OUTER-IP")
}

// settleNAT joins the machines that are workers only by [guessNAT]. If the manager can call one after all, as through a
// cloud's NAT, all get the roles that they would have had without the guess.
func (u *upRun) settleNAT(ctx context.Context) error {
	joining := filterBare(u.machines)
	for _, m := range joining {
		if m.fixedRole() == m.role {
			continue
		}
		if err := u.addMachine(ctx, m); err != nil {
			return err
		}

		e, err := encrypt.Describe(ctx, managerCli{u.cli, u.swarm.api})
		if err != nil {
			return err
		}
		m.seemsBehindNAT = slices.Contains(e.BehindNAT, nodeName(*u.swarm.node(m.facts.NodeID)))
	}

	if len(filterBare(joining)) == len(joining) { // there was no guess
		return nil
	}
	if err := assignRoles(joining, len(u.swarm.managers())); err != nil {
		return err
	}

	for _, m := range joining {
		if m.isBare() || m.joinsAs != swarm.NodeRoleManager {
			continue
		}
		if err := u.promote(ctx, m); err != nil {
			return err
		}
	}
	return nil
}

func (u *upRun) promote(ctx context.Context, m *machine) error {
	err := setup.Poll(ctx, requestTimeout, func(ctx context.Context) error { // a new node's record still changes
		got, err := u.swarm.api.NodeInspect(ctx, m.facts.NodeID, client.NodeInspectOptions{})
		if err != nil {
			return err
		}

		n := got.Node
		n.Spec.Role = swarm.NodeRoleManager
		_, err = u.swarm.api.NodeUpdate(ctx, n.ID, client.NodeUpdateOptions{Version: n.Version, Spec: n.Spec})
		return err
	})
	if err != nil {
		return errorOn(m.name(), fmt.Errorf("%w\nrun: shoal node promote %s", err, m.hostname))
	}
	if err := u.waitReady(ctx, m); err != nil {
		return err
	}

	u.report(m, "can be called after all, and became a manager")
	return errorOn(m.name(), m.refreshMembership(ctx))
}
