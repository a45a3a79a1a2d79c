package dispatch_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/network"
)

func TestSessionSendsAllThenWhatChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1", "n2")
		w.create(newTask("a", "n1", 0), newTask("other", "n2", 0))
		unassigned := newTask("u", "", 0)
		unassigned.Status.State = swarm.TaskStatePending
		w.create(unassigned)
		sess := mustOpen(t, w.dial(w.startLeader(), "n1"))

		f := sess.next()
		if !f.Complete || f.Epoch != 1 || f.Version != w.store.Index() || f.HeartbeatPeriod != 2*time.Second {
			t.Errorf("first frame %+v", f)
		}

		if d := cmp.Diff([]string{"a"}, taskIDs(f.Tasks)); d != "" {
			t.Error(d)
		}

		if d := cmp.Diff([]swarm.Peer{{NodeID: "m1", Addr: "198.18.0.1:2377"}}, f.Managers); d != "" {
			t.Error(d)
		}

		w.create(newTask("b", "n1", 0), newTask("other2", "n2", 0))
		if f := sess.next(); f.Complete || !slices.Equal(taskIDs(f.Tasks), []string{"b"}) || f.Version != w.store.Index() {
			t.Errorf("after a creation: %+v", f)
		}

		w.updateTask("u", func(t *cluster.Task) { t.NodeID, t.Status.State = "n1", swarm.TaskStateAssigned })
		if f := sess.next(); !slices.Equal(taskIDs(f.Tasks), []string{"u"}) {
			t.Errorf("after an assignment: %+v", f)
		}

		// Tasks of a global service have a node before they are assigned.
		global := newTask("g", "n1", 0)
		global.Status.State = swarm.TaskStatePending
		w.create(global)
		time.Sleep(3 * time.Second) // the creation alone sends nothing
		w.update(func(tx *store.Tx) {
			t, _ := store.Get[*cluster.Task](tx.Snapshot, "g")
			t = t.Clone().(*cluster.Task)
			t.Status.State = swarm.TaskStateAssigned
			tx.Write(store.PutState(t))
		})
		if f := sess.next(); !slices.Equal(taskIDs(f.Tasks), []string{"g"}) {
			t.Errorf("after an assignment of the state only: %+v", f)
		}

		if err := report(w.dial(w.startLeader(), "n1"), "n1", statusAt("a", swarm.TaskStateRunning, 1)); err != nil {
			t.Fatal(err)
		}

		w.updateTask("a", func(t *cluster.Task) { t.DesiredState = swarm.TaskStateShutdown })

		// The status is not echoed, so the next frame carries the desired state.
		if f := sess.next(); !slices.Equal(taskIDs(f.Tasks), []string{"a"}) || f.Tasks[0].DesiredState != swarm.TaskStateShutdown {
			t.Errorf("after a stop: %+v", f)
		}

		w.remove(w.task("a"))
		if f := sess.next(); !slices.Equal(f.Removed, []string{"a"}) {
			t.Errorf("after a removal: %+v", f)
		}
	})
}

func TestTheFirstChangeIsNotDelayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1")
		sess := mustOpen(t, w.dial(w.startLeader(), "n1"))
		sess.next()
		time.Sleep(10 * time.Second)
		began := time.Now()
		w.create(newTask("a", "n1", 0))
		sess.next()
		if d := time.Since(began); d != 0 {
			t.Errorf("a change after a quiet time took %s", d)
		}
	})
}

func TestKeepAliveCarriesTheVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1", "n2")
		sess := mustOpen(t, w.dial(w.startLeader(), "n1"))
		sess.next()
		w.create(newTask("other", "n2", 0))
		w.store.Advance(w.store.Index() + 5) // Raft's own entries
		last := time.Now()
		for range 10 {
			f := <-sess.frames
			if d := time.Since(last); d > 2*time.Second {
				t.Errorf("no frame for %s", d)
			}

			last = time.Now()
			if len(f.Tasks) > 0 {
				t.Errorf("another node's task: %v", taskIDs(f.Tasks))
			}

			if f.Version == w.store.Index() {
				return
			}
		}

		t.Errorf("version %d never came", w.store.Index())
	})
}

// The mesh that a node builds from deltas equals the one derived from the records, however much the agent lags.
func TestMeshFollowsTheRecords(t *testing.T) {
	for seed := range uint64(5) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rng := rand.New(rand.NewPCG(seed, 1))
				w := newWorld(t, "m1", "n1", "n2")
				svc := &cluster.Service{}
				svc.ID, svc.Spec.Name = "svc", "web"
				svc.Endpoint.Ports = []swarm.PortConfig{{Protocol: "tcp", TargetPort: 80, PublishedPort: 8080}}
				w.create(svc)
				srv := w.startLeader()
				l := w.dial(srv, "n1")
				sess := mustOpen(t, l)
				var have *network.Ingress
				frames := 0
				var version uint64
				drain := func() {
					synctest.Wait()
					for {
						select {
						case f := <-sess.frames:
							frames++
							version = f.Version
							if f.Mesh == nil {
								continue
							}

							var err error
							have, err = f.Mesh.Resolve(have)
							if err != nil {
								t.Fatal(err)
							}
						default:
							return
						}
					}
				}

				for i := range 60 {
					id := fmt.Sprint("t", rng.IntN(6))
					old, ok := store.Get[*cluster.Task](w.store.Snapshot(), id)
					switch {
					case !ok:
						w.create(newTask(id, fmt.Sprint("n", 1+rng.IntN(2)), 1+rng.IntN(50)))
					case rng.IntN(3) == 0:
						w.remove(old)
					default:
						w.updateTask(id, func(t *cluster.Task) { t.Status.State = swarm.TaskStateRunning })
					}

					switch rng.IntN(12) {
					case 0:
						l.Stall()
					case 1:
						l.Resume()
					}

					if rng.IntN(3) == 0 {
						time.Sleep(time.Duration(rng.IntN(20)) * time.Millisecond)
					}

					if i%10 == 9 {
						l.Resume()
						time.Sleep(3 * time.Second)
						drain()
						snap := w.store.Snapshot()
						net, _ := snap.IngressNetwork()
						want := network.Derive(network.Input{
							Nodes:    slices.Collect(store.List[*cluster.Node](snap)),
							Services: slices.Collect(store.List[*cluster.Service](snap)),
							Tasks:    slices.Collect(store.List[*cluster.Task](snap)),
							Network:  net,
							Port:     4789,
						})
						if version != snap.Index() {
							t.Errorf("step %d: version %d, the store has %d", i, version, snap.Index())
						}

						if d := network.Diff(have, want); d != nil || want == nil {
							t.Fatalf("step %d: the node's state differs from the store: %+v", i, d)
						}
					}
				}

				if frames < 5 {
					t.Errorf("only %d frames: nothing was tested", frames)
				}
			})
		})
	}
}

// An agent that stopped reading gets one delta for everything it missed.
func TestASlowAgentGetsTheSumOfChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1", "n2")
		l := w.dial(w.startLeader(), "n1")
		sess := mustOpen(t, l)
		have, err := sess.next().Mesh.Resolve(nil)
		if err != nil {
			t.Fatal(err)
		}

		l.Stall()
		for i := range 8 {
			w.create(newTask(fmt.Sprint("t", i), "n2", i+1))
			time.Sleep(100 * time.Millisecond)
		}

		l.Resume()
		frames := 0
		for len(have.Endpoints) < 8 {
			f := sess.next()
			frames++
			have, err = f.Mesh.Resolve(have)
			if err != nil {
				t.Fatal(err)
			}

			if f.Version == w.store.Index() && len(have.Endpoints) != 8 {
				t.Fatalf("at the newest version the node has %d of 8 endpoints", len(have.Endpoints))
			}
		}

		if frames > 4 {
			t.Errorf("%d frames: the session did not fall behind, nothing was tested", frames)
		}
	})
}

func TestManagerBehindCatchesUpOrRefuses(t *testing.T) {
	for _, tc := range []struct {
		name  string
		epoch uint64
		after time.Duration // when the manager has caught up; 0: never
		code  int
	}{
		{"caught up in time", 1, 3 * time.Second, 0},
		{"never", 1, 0, http.StatusServiceUnavailable},
		{"of an older epoch", 2, 0, http.StatusServiceUnavailable},
		{"of a newer epoch, whose versions begin anew", 0, 0, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, "m1", "n1")
				l := w.dial(w.startLeader(), "n1")
				want := w.store.Index() + 3
				if tc.after > 0 {
					time.AfterFunc(tc.after, func() { w.store.Advance(want) })
				}

				began := time.Now()
				sess, err := openSession(t, l, protocol.SessionRequest{Epoch: tc.epoch, Version: want})
				var se *protocol.StatusError
				errors.As(err, &se)
				if err != nil && (se == nil || se.Code != tc.code) || err == nil && tc.code != 0 {
					t.Fatalf("error %v, want code %d", err, tc.code)
				}

				if d := time.Since(began); d > 6*time.Second {
					t.Errorf("it took %s", d)
				}
				if err != nil {
					return
				}

				if f := sess.next(); tc.epoch == 1 && f.Version < want {
					t.Errorf("version %d was sent, the node has seen %d", f.Version, want)
				}
			})
		})
	}
}

func TestNewestSessionWins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1", "n2")
		srv := w.startLeader()
		first, other := mustOpen(t, w.dial(srv, "n1")), mustOpen(t, w.dial(srv, "n2"))
		second := mustOpen(t, w.dial(srv, "n1"))
		if !first.endsWithin(time.Second) {
			t.Error("the older session is still open")
		}

		w.create(newTask("a", "n1", 0))
		second.next()
		if f := second.next(); !slices.Equal(taskIDs(f.Tasks), []string{"a"}) {
			t.Errorf("the newer session got %+v", f)
		}

		if other.endsWithin(time.Second) {
			t.Error("another node's session ended")
		}
	})
}

func TestWhoMayHaveASession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1")
		srv := w.startLeader()
		_, err := openSession(t, w.dial(srv, "stranger"), protocol.SessionRequest{})
		if !protocol.IsRefused(err) || !strings.Contains(err.Error(), "stranger is not part of the swarm") {
			t.Errorf("a stranger: %v", err)
		}

		// A node is admitted if its record arrives shortly after its certificate.
		time.AfterFunc(time.Second, func() {
			n := &cluster.Node{Level: cluster.Level}
			n.ID, n.Spec.Role = "new", swarm.NodeRoleWorker
			w.create(n)
		})

		mustOpen(t, w.dial(srv, "new"))

		sess := mustOpen(t, w.dial(srv, "n1"))
		sess.next()
		n, _ := store.Get[*cluster.Node](w.store.Snapshot(), "n1")
		w.remove(n)
		if !sess.endsWithin(time.Second) {
			t.Error("the session of a removed node is still open")
		}
	})
}

func TestARestoredStoreBeginsSessionsAnew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1")
		sess := mustOpen(t, w.dial(w.startLeader(), "n1"))
		sess.next()
		var buf strings.Builder
		if err := w.store.Snapshot().Persist(&buf); err != nil {
			t.Fatal(err)
		}

		if err := w.store.Restore(strings.NewReader(buf.String())); err != nil {
			t.Fatal(err)
		}

		if !sess.endsWithin(time.Second) {
			t.Error("the session is still open with a stale view")
		}
	})
}

func TestASilentAgentIsGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1")
		sess := mustOpen(t, w.dial(w.startLeader(), "n1"))
		if sess.endsWithin(19 * time.Second) {
			t.Error("the session was closed too early")
		}

		if !sess.endsWithin(3 * time.Second) {
			t.Error("the session was never closed")
		}
	})
}

func TestDefaultLogDriver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1")
		setDefault := func(name string) {
			w.update(func(tx *store.Tx) {
				sw := cluster.ShallowCopy(tx.Swarm())
				sw.Spec.TaskDefaults.LogDriver = &swarm.Driver{Name: name}
				tx.Write(store.PutSpec(sw))
			})
		}
		setDefault("local")
		w.create(newTask("first", "n1", 0))

		sess := mustOpen(t, w.dial(w.startLeader(), "n1"))
		wantDriver := func(want *swarm.Driver) {
			t.Helper()
			if d := cmp.Diff(want, sess.next().Tasks[0].Spec.LogDriver); d != "" {
				t.Error(d)
			}
		}
		wantDriver(&swarm.Driver{Name: "local"})

		w.create(newTask("later", "n1", 0))
		wantDriver(&swarm.Driver{Name: "local"})
		if w.task("later").Spec.LogDriver != nil {
			t.Error("the stored task has changed")
		}

		own := newTask("own", "n1", 0)
		own.Spec.LogDriver = &swarm.Driver{Name: "none"}
		w.create(own)
		wantDriver(&swarm.Driver{Name: "none"})

		setDefault("awslogs") // an older version stored any name
		w.create(newTask("last", "n1", 0))
		wantDriver(nil)
	})
}
