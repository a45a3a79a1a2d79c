package node

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/node/hostaddr"
)

// addressPropagationDelay gives connected nodes time to learn a sole manager's new address, since they have no other
// manager to ask. Managers send their addresses once a second.
const addressPropagationDelay = 2 * time.Second

// Readdress changes a manager's advertise address without leaving the swarm or affecting tasks. It announces the
// address if it can, then restarts the membership, which keeps announcing it until the swarm has it.
func (n *localNode) Readdress(ctx context.Context, addr string) error {
	n.mu.Lock()
	defer n.mu.Unlock()

	m, advertise, err := n.checkReaddress(addr)
	if err != nil {
		return err
	}

	next := m.copyState()
	if advertise == next.AdvertiseAddr {
		return nil
	}

	oldListenAddr := next.ListenAddr
	next.setAdvertiseAddr(advertise, hostaddr.IsAssigned)
	if next.ListenAddr == oldListenAddr {
		err := m.manager.AnnounceAddress(ctx, advertise)
		switch {
		case errdefs.IsInvalidArgument(err):
			return err // the leader cannot reach this manager there
		case err != nil:
			n.log.Info("will announce this manager's new address later",
				"node", next.NodeID, "addr", advertise, "error", err)
		case len(m.manager.Managers()) == 1:
			_ = wait.Sleep(ctx, addressPropagationDelay)
		}
	}

	m.manager.HandOver(ctx)
	m.stop()

	next.Lock = m.copyState().Lock
	if err := next.save(m.dir); err != nil {
		next = m.state // keep the old address
		n.log.Error("failed to save this manager's new address", "node", next.NodeID, "error", err)
	}

	restarted, err := n.startMembership(&next, m.identity.Get())
	if err != nil {
		n.exitForRestart(err)
		return err
	}

	if next.AdvertiseAddr != advertise {
		return errors.New("the new address could not be saved and is not in use")
	}

	n.log.Info("this manager changed its address", "node", next.NodeID, "addr", advertise)
	return restarted.manager.WaitAddressKnown(ctx)
}

// checkReaddress returns this manager's membership and addr as IP:PORT. n.mu must be held.
func (n *localNode) checkReaddress(addr string) (m *member, advertise string, err error) {
	if _, err := n.requireManager(); err != nil {
		return nil, "", err
	}
	if addr == "" {
		return nil, "", hostaddr.InvalidAdvertise(addr)
	}

	m = n.member.Load()

	advertise, err = hostaddr.ResolveAdvertise(addr, m.copyState().ListenAddr)
	return m, advertise, err
}

// setAdvertiseAddr updates the advertise address and the addresses that depend on it. A manager that listened on the
// old address, or on one that the host has lost, moves to the new address if the host has it and to 0.0.0.0
// otherwise.
func (s *state) setAdvertiseAddr(advertise string, onHost func(netip.Addr) bool) {
	oldHost, _, _ := net.SplitHostPort(s.AdvertiseAddr)
	host, _, _ := net.SplitHostPort(advertise)
	listen, port, _ := net.SplitHostPort(s.ListenAddr)
	if a, err := netip.ParseAddr(listen); err == nil && !a.IsUnspecified() && (listen == oldHost || !onHost(a)) {
		to := netip.IPv4Unspecified()
		if a, err := netip.ParseAddr(host); err == nil && onHost(a) {
			to = a
		}

		s.ListenAddr = net.JoinHostPort(to.String(), port)
	}

	if a, err := netip.ParseAddr(host); err == nil && s.DataPathAddr.IsValid() && s.DataPathAddr.String() == oldHost {
		s.DataPathAddr = a
	}

	s.AdvertiseAddr = advertise
	s.Managers = slices.Clone(s.Managers)
	for i := range s.Managers {
		if s.Managers[i].NodeID == s.NodeID {
			s.Managers[i].Addr = advertise
		}
	}
}
