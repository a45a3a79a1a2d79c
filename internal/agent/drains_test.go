package agent

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/network"
)

// recordingNetwork keeps the versions that it has applied.
type recordingNetwork struct {
	mu       sync.Mutex
	versions []uint64
}

func (r *recordingNetwork) Apply(_ context.Context, d network.Desired) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.versions = append(r.versions, d.Version)
	return nil
}

func (r *recordingNetwork) rounds() (count int, last uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.versions), r.versions[len(r.versions)-1]
}

// drainedState returns a service of local tasks whose first ones are draining. The version counts those.
func drainedState(tasks, draining int) network.Desired {
	o := &network.Overlay{ID: "net", VIPs: []network.VIP{{Addr: netip.MustParseAddr("10.0.0.2")}}}
	for i := range tasks {
		addr := netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)})
		o.Endpoints = append(o.Endpoints, network.Endpoint{Addr: addr, NodeID: "self"})
		if i >= draining {
			o.VIPs[0].Backends = append(o.VIPs[0].Backends, addr)
			o.Names = append(o.Names, network.Name{Name: fmt.Sprintf("web.%04d", i), Addrs: []netip.Addr{addr}})
		}
	}

	return network.Desired{Version: uint64(draining), Self: "self", Overlays: []*network.Overlay{o}}
}

// startApplier runs an applier, and returns it with a function that sets a state and waits for the reaction.
func startApplier(t *testing.T, kernel Network) (*networkApplier, func(network.Desired)) {
	applier := newNetworkApplier(kernel)
	go func() { _ = applier.run(t.Context(), slog.New(slog.DiscardHandler)) }()
	return &applier, func(d network.Desired) {
		applier.setDesired(d, true, false)
		synctest.Wait()
	}
}

func TestABurstOfStopsTakesFewRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const tasks = 100
		kernel := &recordingNetwork{}
		applier, set := startApplier(t, kernel)
		for draining := range tasks + 1 {
			set(drainedState(tasks, draining))
			status, _ := applier.watchStatus()
			if _, last := kernel.rounds(); status.applied != last {
				t.Fatalf("reports version %d as applied, want the kernel's, %d", status.applied, last)
			}

			<-time.After(5 * time.Millisecond)
		}

		<-time.After(maxDrainPause)
		if count, last := kernel.rounds(); count != 4 || last != tasks {
			t.Errorf("got %d rounds up to version %d, want 4 up to %d", count, last, tasks)
		}
	})
}

func TestOnlyDrainsWait(t *testing.T) {
	other := netip.MustParseAddr("10.2.0.1")
	type state = network.Desired
	for name, change := range map[string]func(*state, *network.Overlay){
		"a task crashes": func(_ *state, o *network.Overlay) { o.Endpoints = slices.Delete(o.Endpoints, 1, 2) },
		"a task is lost": func(_ *state, o *network.Overlay) { o.Endpoints[1].Lost = true },
		"a task comes": func(_ *state, o *network.Overlay) {
			o.Endpoints = append(o.Endpoints, network.Endpoint{Addr: other})
		},
		"a backend comes": func(_ *state, o *network.Overlay) {
			o.VIPs[0].Backends = append(o.VIPs[0].Backends, other)
		},
		"a service comes":  func(_ *state, o *network.Overlay) { o.VIPs = append(o.VIPs, network.VIP{Addr: other}) },
		"a name comes":     func(_ *state, o *network.Overlay) { o.Names = append(o.Names, network.Name{Name: "x"}) },
		"a peer comes":     func(_ *state, o *network.Overlay) { o.Peers = []network.Peer{{NodeID: "other"}} },
		"encryption":       func(_ *state, o *network.Overlay) { o.Encrypted = true },
		"the mesh changes": func(d *state, _ *network.Overlay) { d.Ingress = &network.Ingress{} },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				kernel := &recordingNetwork{}
				_, set := startApplier(t, kernel)
				set(drainedState(20, 0))
				set(drainedState(20, 1))

				next := drainedState(20, 2)
				change(&next, next.Overlays[0])
				set(next)
				if _, last := kernel.rounds(); last != 2 {
					t.Errorf("the kernel has version %d, want 2 at once", last)
				}
			})
		})
	}
}
