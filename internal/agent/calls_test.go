package agent

import (
	"context"
	"maps"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/network"
)

// callingNetwork has one caller of the service "db".
type callingNetwork struct {
	*testing.T
	tracker      *callTracker
	calls        chan string
	news         chan struct{}
	state, scans atomic.Int64
}

func newCallingNetwork(t *testing.T) *callingNetwork {
	n := &callingNetwork{T: t, calls: make(chan string), news: make(chan struct{}, 1)}
	n.tracker = newCallTracker(n, n.news)
	go func() { _ = n.tracker.run(t.Context()) }()
	return n
}

func (*callingNetwork) Apply(context.Context, network.Desired) error { return nil }
func (n *callingNetwork) Calls() <-chan string                       { return n.calls }

func (n *callingNetwork) ScanCalls([]*network.Overlay) map[string]network.CallState {
	n.scans.Add(1)
	return map[string]network.CallState{"db": network.CallState(n.state.Load())}
}

func (n *callingNetwork) beginNap(nap uint64) {
	overlay := &network.Overlay{Sleepers: []network.Sleeper{{ServiceID: "db", Nap: nap}}}
	if err := n.tracker.apply(n.Context(), network.Desired{Overlays: []*network.Overlay{overlay}}); err != nil {
		n.Fatal(err)
	}
}

func (n *callingNetwork) call(then network.CallState) {
	n.state.Store(int64(then))
	n.calls <- "db"
	synctest.Wait()
}

// wantAfter checks the report after some virtual time. want is nil if the service must be left out.
func (n *callingNetwork) wantAfter(d time.Duration, when string, want *sleep.Traffic) {
	n.Helper()
	time.Sleep(d)
	synctest.Wait()

	all := map[string]sleep.Traffic{}
	if want != nil {
		all["db"] = *want
	}
	if got := n.tracker.describe(); !maps.Equal(got, all) {
		n.Errorf("%s: got %+v, want %+v", when, got, all)
	}
}

func TestShortAndPooledConnectionsCountAsUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newCallingNetwork(t)
		n.beginNap(0)
		n.wantAfter(time.Minute, "at first", &sleep.Traffic{IdleFor: time.Minute})

		n.call(network.NoCall)
		n.wantAfter(time.Minute, "after a short connection", &sleep.Traffic{IdleFor: time.Minute})

		n.call(network.CallOpen)
		n.wantAfter(time.Hour, "with a pooled connection", &sleep.Traffic{IsOpen: true})

		n.state.Store(int64(network.NoCall))
		n.wantAfter(time.Minute, "after its end", &sleep.Traffic{IdleFor: time.Minute - callScanInterval})
	})
}

func TestANapIsConfirmedWithTheConnectionsThatPrecedeIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newCallingNetwork(t)
		n.beginNap(0)
		n.state.Store(int64(network.CallOpen)) // its announcement is still under way

		n.beginNap(7)
		n.wantAfter(0, "settling", &sleep.Traffic{Nap: 7, IsOpen: true})
	})
}

func TestARestingSleeperCostsNothingUntilItIsCalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newCallingNetwork(t)
		n.beginNap(7)
		n.wantAfter(time.Hour, "resting", nil)

		allocations := testing.AllocsPerRun(10, func() { n.tracker.describe() })
		if scans := n.scans.Load(); scans != 1 || allocations > 0 || len(n.news) > 0 {
			t.Errorf("got %d scans, %v allocations and %d heartbeats; want 1, 0 and 0", scans, allocations, len(n.news))
		}

		n.call(network.CallWaiting)
		if len(n.news) == 0 {
			t.Error("a waiting call has triggered no heartbeat")
		}
		n.wantAfter(time.Minute, "while the call waits", &sleep.Traffic{Nap: 7, IsOpen: true, IsAwaited: true})

		n.state.Store(int64(network.NoCall))
		n.wantAfter(time.Minute, "after the caller has given up", nil)
	})
}

func TestACallerThatCannotBeWatchedKeepsItsStackAwake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newCallingNetwork(t)
		n.state.Store(int64(network.CallUnknown))
		n.beginNap(7)
		n.wantAfter(0, "asleep", &sleep.Traffic{Nap: 7, IsOpen: true, IsAwaited: true})

		n.beginNap(0)
		n.wantAfter(time.Minute, "awake", nil)
	})
}
