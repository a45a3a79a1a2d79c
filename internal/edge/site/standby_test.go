package site

import (
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/edge/dnszone"
	"shoal.dev/shoal/internal/edge/dnszone/zonetest"
)

// switchTime is the longest time in which a name changes sites.
const switchTime = testTTL * 3 / 2

// simulateStandby runs a scenario in which paris is the primary, and berlin the standby.
func simulateStandby(t *testing.T, name string, scenario func(*world)) {
	simulate(t, name, func(w *world) {
		edit(w.berlin, func(z *cluster.DNSZone) { z.Spec.Standby = true })
		w.wantAddrs(soon, parisAddr)
		scenario(w)
	})
}

// wantSwitch checks that www keeps one address for a TTL, and then gets the other.
func (w *world) wantSwitch(from, to string) {
	w.Helper()
	for range testTTL / time.Second {
		synctest.Wait()
		if leases, got := w.lookup(www); !slices.Equal(got, []string{from}) {
			w.Fatalf("got %q too early, want %s; leases: %q", got, from, leases)
		}
		time.Sleep(time.Second)
	}
	w.wantAddrs(switchTime-testTTL, to)
}

func (s *testSite) restart() {
	s.stop()
	s.lead()
}

func (s *testSite) mountVolume(isReadOnly bool) {
	edit(s, func(svc *cluster.Service) {
		data := mount.Mount{Type: mount.TypeVolume, Source: "data", ReadOnly: isReadOnly}
		svc.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Mounts: []mount.Mount{data}}
	})
}

// startSuccessor replaces the site's task by one that never gets beyond its start.
func (s *testSite) startSuccessor() {
	s.setTask(swarm.TaskStateShutdown)

	next := &cluster.Task{StartAt: time.Now()}
	next.ID, next.ServiceID, next.NodeID = "next", "web", "node"
	next.DesiredState, next.Status.State = swarm.TaskStateRunning, swarm.TaskStateStarting
	s.write(store.Create(next))
}

func (s *testSite) reclaim() error {
	synctest.Wait()
	return s.Reclaim(s.world.Context(), zonetest.Zone, www)
}

func TestStandbyTakesOver(t *testing.T) {
	simulateStandby(t, "from a dead primary, which later gets the name back", func(w *world) {
		w.berlin.mountVolume(true)
		for range 5 {
			w.berlin.wantStatus(www, "berlin waiting, paris renewed")
			w.paris.stop()
			w.wantSwitch(parisAddr, berlinAddr)
			w.paris.lead()
			w.wantSwitch(berlinAddr, parisAddr)
		}
	})
	simulateStandby(t, "from a primary whose tasks have failed", func(w *world) {
		w.paris.setTask(swarm.TaskStateFailed)
		w.wantSwitch(parisAddr, berlinAddr)
		w.paris.setTask(swarm.TaskStateRunning)
		w.wantSwitch(berlinAddr, parisAddr)
	})
	simulateStandby(t, "from a primary whose start takes longer than planned", func(w *world) {
		w.paris.startSuccessor()
		time.Sleep(cluster.DefaultReadyTimeout)
		w.wantSwitch(parisAddr, berlinAddr)
	})
	simulateStandby(t, "only once its own tasks run", func(w *world) {
		w.berlin.setTask(swarm.TaskStateFailed)
		w.paris.stop()
		w.wantAddrs(0, parisAddr)
		w.berlin.setTask(swarm.TaskStateRunning)
		w.wantAddrs(soon, berlinAddr)
	})
	simulateStandby(t, "and its next leader keeps the name", func(w *world) {
		w.paris.stop()
		w.wantAddrs(switchTime, berlinAddr)
		w.berlin.restart()
		w.wantAddrs(0, berlinAddr)
	})
}

func TestStandbyCountsARenewalThatItMissed(t *testing.T) {
	const round = testTTL / 5
	self := lease{holder: holder{"berlin", "0c77e2b4"}, ttl: testTTL, isStandby: true}
	read := func(v view, renewals uint16, isUp bool) view {
		primary := lease{holder: holder{"paris", "5f3a09c1"}, ttl: testTTL, renewals: renewals, up: isUp}
		next, _ := v.plan(self, serve, []dnszone.Set{{Values: primary.encode()}, {}, {}}, round)
		return next
	}
	beforeFailure := read(read(view{}, 1, true), 1, true)

	if got := read(beforeFailure, 2, false).unserved; got != 2*round {
		t.Errorf("after no missed renewal: unserved for %s, want %s", got, 2*round)
	}
	if got := read(beforeFailure, 3, false).unserved; got != round {
		t.Errorf("after a missed renewal: unserved for %s, want %s", got, round)
	}
}

func TestStandbyStaysOut(t *testing.T) {
	inStack := func(svc *cluster.Service) { svc.Spec.Labels[cluster.LabelStack] = "shop" }
	restore := &cluster.DataRestore{Phase: cluster.PhaseSwapping}
	restored := &cluster.Stack{ID: "shop", Rollout: &cluster.Rollout{Restore: restore}}

	for name, plan := range map[string]func(*testSite){
		"a slow start": (*testSite).startSuccessor,
		"sleep": func(s *testSite) {
			edit(s, func(svc *cluster.Service) { svc.Sleep = &sleep.State{Phase: sleep.Asleep} })
		},
		"maintenance": func(s *testSite) { s.write(store.Create(&cluster.Maintenance{ID: "shop", IsOn: true})) },
		"a restore":   func(s *testSite) { s.write(store.Create(restored)) },
	} {
		simulateStandby(t, "during "+name, func(w *world) {
			edit(w.paris, inStack)
			edit(w.paris, func(s *cluster.Swarm) { s.Level = cluster.Level })
			w.paris.setTask(swarm.TaskStateShutdown)
			plan(w.paris)
			w.wantAddrs(0, parisAddr)
		})
	}

	simulateStandby(t, "after a short failure", func(w *world) {
		w.paris.stop()
		time.Sleep(testTTL - time.Second)
		w.paris.lead()
		w.wantAddrs(0, parisAddr)
	})
	simulateStandby(t, "after both were without the zone", func(w *world) {
		for _, isCut := range []bool{true, false} {
			w.paris.cut.Store(isCut)
			w.berlin.cut.Store(isCut)
			w.wantAddrs(0, parisAddr)
		}
	})
	simulateStandby(t, "while a primary with a long TTL renews", func(w *world) {
		edit(w.paris, func(z *cluster.DNSZone) { z.Spec.TTL = time.Hour })
		w.wantAddrs(0, parisAddr)
	})
	simulateStandby(t, "of a name that the primary has yet to get", func(w *world) {
		w.berlin.setNames("new.example.test")
		time.Sleep(testTTL)
		if _, addrs := w.lookup("new.example.test"); len(addrs) > 0 {
			w.Errorf("got %q, want no address", addrs)
		}
	})
}

func TestPrimaryReturns(t *testing.T) {
	afterTakeover := func(name string, hasData bool, scenario func(*world)) {
		simulateStandby(t, name, func(w *world) {
			w.berlin.mountVolume(!hasData)
			w.paris.stop()
			w.wantAddrs(switchTime, berlinAddr)
			scenario(w)
		})
	}

	afterTakeover("only after a healthy minute in one piece", false, func(w *world) {
		w.paris.lead()
		time.Sleep(testTTL / 2)
		w.paris.setTask(swarm.TaskStateFailed)
		time.Sleep(soon)
		w.paris.setTask(swarm.TaskStateRunning)
		w.wantSwitch(berlinAddr, parisAddr)
	})
	afterTakeover("at once if the standby has failed", false, func(w *world) {
		w.berlin.setTask(swarm.TaskStateFailed)
		time.Sleep(soon)
		w.paris.lead()
		w.wantAddrs(soon, parisAddr)
	})
	afterTakeover("only by a command if the standby has data", true, func(w *world) {
		w.paris.lead()
		w.berlin.mountVolume(true) // the data has been written all the same
		w.wantAddrs(0, berlinAddr)
		w.paris.wantStatus(www, "paris waiting, berlin renewed")

		if err := w.paris.reclaim(); err != nil {
			w.Fatal(err)
		}
		w.wantAddrs(0, parisAddr)
		w.berlin.wantStatus(www, "berlin waiting, paris renewed")
	})
	afterTakeover("only by a command if that standby is dead", true, func(w *world) {
		w.berlin.stop()
		w.paris.lead()
		time.Sleep(2 * leaseRetention)
		w.wantAddrs(0, berlinAddr)

		if err := w.paris.reclaim(); err != nil {
			w.Fatal(err)
		}
		w.paris.restart()
		w.wantAddrs(0, parisAddr)
		w.berlin.lead()
		w.wantAddrs(0, parisAddr)
	})
	afterTakeover("not by a command that cannot work", true, func(w *world) {
		w.paris.lead()
		w.paris.readOnly.Store(true)
		readOnlyErr := w.paris.reclaim()

		w.paris.readOnly.Store(false)
		w.paris.setTask(swarm.TaskStateFailed)
		if noTaskErr := w.paris.reclaim(); readOnlyErr == nil || noTaskErr == nil {
			w.Errorf("got %v and %v, want two errors", readOnlyErr, noTaskErr)
		}
		w.wantAddrs(0, berlinAddr)
	})
	afterTakeover("as the standby, after the roles were swapped", true, func(w *world) {
		edit(w.berlin, func(z *cluster.DNSZone) { z.Spec.Standby = false })
		edit(w.paris, func(z *cluster.DNSZone) { z.Spec.Standby = true })
		w.paris.lead()
		w.wantAddrs(0, berlinAddr)
		w.berlin.stop()
		w.wantSwitch(berlinAddr, parisAddr)
	})
	afterTakeover("at once if it has version 0.5", true, func(w *world) {
		leases, _ := w.lookup(www)
		zonetest.Write(w.T, &w.zone, keysOf(www)[0], append(leases, sampleLease)...)
		zonetest.Write(w.T, &w.zone, keysOf(www)[1], parisAddr, berlinAddr)
		time.Sleep(testTTL / 4)
		if _, addrs := w.lookup(www); !slices.Equal(addrs, []string{parisAddr}) {
			w.Errorf("got %q, want only the primary's address", addrs)
		}
	})
}

// TestOneSiteServesUnderRandomFaults checks that the name never has both addresses or none, and that the primary has
// it in the end.
func TestOneSiteServesUnderRandomFaults(t *testing.T) {
	for seed := range uint64(20) {
		simulateStandby(t, "seed", func(w *world) {
			rng := rand.New(rand.NewPCG(seed, 0))
			sites := []*testSite{w.paris, w.berlin}
			for range 30 {
				switch s := sites[rng.IntN(2)]; rng.IntN(6) {
				case 0:
					s.stop()
				case 1, 2:
					s.restart()
				case 3:
					s.cut.Store(!s.cut.Load())
				case 4:
					s.setTask(swarm.TaskStateFailed)
				default:
					s.setTask(swarm.TaskStateRunning)
				}

				for range rng.IntN(150) {
					time.Sleep(time.Second)
					if leases, addrs := w.lookup(www); len(addrs) != 1 {
						w.Fatalf("got %q, want one address; leases: %q", addrs, leases)
					}
				}
			}

			for _, s := range sites {
				s.cut.Store(false)
				s.setTask(swarm.TaskStateRunning)
				s.restart()
			}
			w.wantAddrs(switchTime, parisAddr)
		})
	}
}
