package agent

import (
	"context"
	"log/slog"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/network"
)

type probeHost struct {
	Host
	reachable func(netip.AddrPort) bool
}

func (h probeHost) Reachable(_ context.Context, addr netip.AddrPort) bool { return h.reachable(addr) }

// Without a leader to mark nodes as down, the agent avoids an unreachable node's tasks until a leader removes them or
// the node responds again.
func TestNothingNewGoesToNodesThatDoNotAnswer(t *testing.T) {
	local, remote := netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.2")
	d := network.Desired{Self: "n1", Ingress: &network.Ingress{
		Endpoints: []network.Endpoint{{Addr: local, NodeID: "n1"}, {Addr: remote, NodeID: "n2"}},
		Ports: []network.Port{{
			Protocol:  "tcp",
			Published: 80,
			Backends:  []network.Backend{{Addr: local, Port: 80}, {Addr: remote, Port: 80}},
		}},
	}}
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var dead atomic.Bool
		a := New(Config{
			NodeID: "n1",
			Log:    slog.New(slog.DiscardHandler),
			Host: probeHost{reachable: func(at netip.AddrPort) bool {
				if at != netip.AddrPortFrom(remote, 80) {
					t.Errorf("%s was asked", at)
				}

				return !dead.Load()
			}},
		})
		a.applier.setDesired(d, true, false)
		go func() { _ = a.watchPeers(ctx) }()
		synctest.Wait()
		after := func(d time.Duration, what string, want int) {
			t.Helper()
			<-time.After(d)
			synctest.Wait()
			a.applier.mu.Lock()
			defer a.applier.mu.Unlock()
			got := len(a.applier.desired.WithoutNodes(a.applier.unreachable).Ingress.Ports[0].Backends)
			if got != want {
				t.Errorf("%s: %d backends, not %d", what, got, want)
			}
		}
		a.trustLeader(10 * time.Second)
		dead.Store(true)
		after(20*time.Second, "the leader is trusted", 2)
		after(20*time.Second, "there is no leader", 1)
		a.trustLeader(10 * time.Second)
		after(10*time.Second, "there is a new leader, which has not noticed yet", 1)
		dead.Store(false)
		after(5*time.Second, "it answers again", 2)
	})
}
