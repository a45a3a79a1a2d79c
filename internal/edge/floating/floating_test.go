package floating

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// subnet simulates three managers. The lab tests [Kernel].
type subnet struct {
	t    *testing.T
	stop [3]context.CancelFunc

	mu      sync.Mutex
	roles   [3]Role
	expires [3]time.Time
}

type fakeHost struct {
	*subnet
	id int
}

func (fakeHost) Check(netip.Addr) error          { return nil }
func (h fakeHost) Release(addr netip.Addr) error { return h.Hold(addr, 0) }

func (h fakeHost) InUse(netip.Addr) (bool, error) {
	defer time.Sleep(probeTimeout) // the result may be outdated
	return slices.ContainsFunc(h.holders(), func(id int) bool { return id != h.id }), nil
}

func (h fakeHost) Hold(_ netip.Addr, lifetime time.Duration) error {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.expires[h.id] = time.Now().Add(lifetime)
	return nil
}

func (h fakeHost) role() Role {
	h.mu.Lock()
	defer h.mu.Unlock()

	return h.roles[h.id]
}

func (s *subnet) holders() (ids []int) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for id, expires := range s.expires {
		if time.Now().Before(expires) {
			ids = append(ids, id)
		}
	}
	return ids
}

func (s *subnet) setRoles(roles ...Role) {
	s.mu.Lock()
	defer s.mu.Unlock()

	copy(s.roles[:], roles)
}

// wantHolders checks that exactly these managers hold the address after a delay, and for the next minute.
func (s *subnet) wantHolders(delay time.Duration, want ...int) {
	s.t.Helper()
	time.Sleep(delay)
	for range time.Minute / pollInterval {
		if got := s.holders(); !slices.Equal(got, want) {
			s.t.Fatalf("held by %v, want %v", got, want)
		}
		time.Sleep(pollInterval)
	}
}

func simulate(t *testing.T, name string, scenario func(*subnet)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			var keepers sync.WaitGroup
			t.Cleanup(keepers.Wait)

			s := &subnet{t: t}
			for id := range s.stop {
				ctx, cancel := context.WithCancel(t.Context())
				s.stop[id] = cancel
				host := fakeHost{s, id}
				k := &Keeper{Host: host, Role: host.role, Log: slog.New(slog.DiscardHandler)}
				keepers.Go(func() { k.Keep(ctx, netip.MustParseAddr("192.0.2.10")) })
			}

			s.wantHolders(0) // none has known a leader
			s.setRoles(Leader, Follower, Follower)
			s.wantHolders(2*pollInterval, 0)
			scenario(s)
		})
	})
}

func TestKeep(t *testing.T) {
	simulate(t, "handover", func(s *subnet) {
		s.setRoles(Follower, Leader)
		s.wantHolders(2*pollInterval, 1)
	})
	simulate(t, "the leader's daemon dies", func(s *subnet) {
		s.stop[0]()
		s.setRoles(Leader, Leader)
		s.wantHolders(lifetime+pollInterval, 1)
	})
	simulate(t, "the holder loses its quorum, and the others elect a leader", func(s *subnet) {
		s.setRoles(Leaderless, Leaderless, Leaderless)
		s.wantHolders(0, 0)
		s.setRoles(Leaderless, Follower, Leader)
		s.wantHolders(2*refreshInterval, 2)
	})
	simulate(t, "two survivors without a quorum settle on one", func(s *subnet) {
		s.stop[0]()
		s.setRoles(Leader, Leaderless, Leaderless)
		time.Sleep(time.Minute)
		if len(s.holders()) != 1 {
			s.t.Fatalf("held by %v", s.holders())
		}
		s.wantHolders(0, s.holders()...)
	})
	simulate(t, "the only manager restarts", func(s *subnet) {
		s.setRoles(SoleManager)
		s.wantHolders(0, 0)
		s.stop[0]()
		s.wantHolders(0, 0)
		s.wantHolders(soleLifetime)
	})
}

func FuzzClaim(f *testing.F) {
	f.Add([]byte(arpRequest + "\x02\x00\x00\x00\x00\x01\xc0\x00\x02\x0a"))
	f.Add([]byte{ndpAdvertisement})
	f.Fuzz(func(t *testing.T, packet []byte) {
		for addr, macLength := range map[string]int{"192.0.2.10": 6, "2001:db8::10": 0} {
			s := neighborSocket{addr: netip.MustParseAddr(addr)}
			if s.isClaim(packet) && len(s.senderOf(packet)) != macLength {
				t.Errorf("%s is claimed by %q", addr, s.senderOf(packet))
			}
		}
	})
}
