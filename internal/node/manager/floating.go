package manager

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"

	"shoal.dev/shoal/internal/edge/floating"
)

// keepFloatingAddresses takes this manager's part in holding the swarm's floating addresses, until ctx is done.
func (m *Manager) keepFloatingAddresses(ctx context.Context) error {
	if m.cfg.Floating == nil {
		return nil
	}

	watcher, _ := m.store.Watch()
	defer watcher.Close()

	for ctx.Err() == nil {
		addrs := m.floatingAddresses()
		keepCtx, cancel := context.WithCancel(ctx)
		var keepers sync.WaitGroup
		for _, addr := range addrs {
			keepers.Go(func() { m.floating.Keep(keepCtx, addr) })
		}

		for ctx.Err() == nil && slices.Equal(addrs, m.floatingAddresses()) {
			_, _, _ = watcher.Next(ctx)
		}

		cancel()
		keepers.Wait()

		current := m.floatingAddresses()
		m.releaseFloating(slices.DeleteFunc(addrs, func(a netip.Addr) bool { return slices.Contains(current, a) }))
	}

	return nil
}

func (m *Manager) floatingAddresses() []netip.Addr {
	if m.cfg.Floating == nil {
		return nil
	}
	return m.store.Snapshot().Swarm().FloatingAddresses()
}

func (m *Manager) floatingRole() floating.Role {
	switch leading := m.raft.IsLeader(); {
	case m.successor.Load() != nil: // a recovered swarm has taken over
		return floating.Follower
	case leading && !m.synced.Load(): // it still replays its log, with addresses that may be another host's by now
		return floating.Leaderless
	case leading && len(m.Managers()) == 1:
		return floating.SoleManager
	case leading:
		return floating.Leader
	case m.HasLeader():
		return floating.Follower
	}
	return floating.Leaderless
}

// ReleaseFloatingAddresses removes the addresses that [Manager.Run] left to expire. Run must have returned.
func (m *Manager) ReleaseFloatingAddresses() { m.releaseFloating(m.floatingAddresses()) }

func (m *Manager) releaseFloating(addrs []netip.Addr) {
	for _, addr := range addrs {
		if err := m.cfg.Floating.Release(addr); err != nil {
			m.log.Warn("cannot release a floating address; it will expire", "address", addr, "error", err)
		}
	}
}

func (m *Manager) checkFloatingAddress(addr netip.Addr) error {
	if m.cfg.Floating == nil {
		return errors.New("this machine cannot change its addresses")
	}
	return floating.CheckFree(m.cfg.Floating, addr)
}

// floatingProblem describes the first floating address that this manager cannot hold, or returns "".
func (m *Manager) floatingProblem() string {
	for _, addr := range m.floatingAddresses() {
		if problem := m.floating.Problem(addr); problem != "" {
			return problem
		}
	}
	return ""
}
