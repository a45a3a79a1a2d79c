package virtual_test

import (
	"net/netip"
	"slices"
	"testing"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/sockets"
	"shoal.dev/shoal/internal/network/virtual"
)

func (sb *sandbox) openCallLog() (wantCall func(to netip.Addr)) {
	log, err := virtual.OpenCallLog(sb.ns)
	if err != nil {
		sb.t.Fatal(err)
	}
	sb.t.Cleanup(func() { log.Close() })

	return func(to netip.Addr) {
		sb.t.Helper()
		if got, err := log.Next(); err != nil || !slices.Equal(got, []netip.Addr{to}) {
			sb.t.Fatalf("got the calls %v, %v; want one to %s", got, err, to)
		}
	}
}

func (sb *sandbox) wantCalled(to netip.Addr, wantWaiting bool) {
	sb.t.Helper()

	var called map[netip.Addr]bool
	err := sb.ns.Do(func() (err error) {
		called, err = sockets.ListCalled()
		return err
	})
	// The other end of the connection is in this namespace too, and must not count.
	if isWaiting, isCalled := called[to]; err != nil || !isCalled || isWaiting != wantWaiting || len(called) > 1 {
		sb.t.Errorf("got %v, %v; want only %s, waiting: %t", called, err, to, wantWaiting)
	}
}

func TestACallToASleeperIsAnnouncedAndWaits(t *testing.T) {
	for name, awake := range map[string]network.VIP{
		"to a VIP":            {Addr: vip, Backends: tasks[:1], IsWatched: true},
		"to a task's address": {Addr: tasks[0], IsOfTask: true, IsWatched: true},
	} {
		t.Run(name, func(t *testing.T) {
			asleep, unwatched := awake, awake
			asleep.Backends, asleep.IsHeld, unwatched.IsWatched = nil, true, false

			sb := newSandbox(t)
			wantCall := sb.openCallLog()
			sb.apply(unwatched)
			sb.change(unwatched, asleep)

			await := sb.startConnecting(awake.Addr)
			wantCall(awake.Addr)
			sb.wantCalled(awake.Addr, true)

			sb.change(asleep, awake)
			if err := await(); err != nil {
				t.Fatalf("got %v, want a connection", err)
			}
			sb.wantCalled(awake.Addr, false)

			sb.change(awake, unwatched)
			if has, err := sb.conn.HasChain(virtual.Tables()[0], "calls"); has || err != nil {
				t.Errorf("without a sleeper: has the chain: %t, %v; want none", has, err)
			}
		})
	}
}

func TestADatagramToASleeperIsAnnounced(t *testing.T) {
	sb := newSandbox(t)
	wantCall := sb.openCallLog()
	watched := network.VIP{Addr: vip, Backends: tasks[:1], IsWatched: true}
	sb.apply(watched, network.VIP{Addr: other, Backends: tasks[1:]})

	sb.sampleBackends("udp", other, 1)
	sb.sampleBackends("udp", vip, 1)
	wantCall(vip)
}
