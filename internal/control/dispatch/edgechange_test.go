package dispatch_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/dispatch"
	"shoal.dev/shoal/internal/link/protocol"
)

// createSites creates services with a host name, its certificate and a running task each, and lets all nodes
// serve them.
func (w *world) createSites(count int) {
	w.update(func(tx *store.Tx) {
		for n := range store.List[*cluster.Node](tx.Snapshot) {
			n = new(*n)
			n.Level = cluster.Level
			tx.Write(store.PutState(n))
		}
	})

	for i := range count {
		name := fmt.Sprint("site", i)
		site := &cluster.Service{}
		site.ID, site.Spec.Name, site.Spec.Labels = name, name, map[string]string{"shoal.http": name + ".test"}

		task := newTask(name+"-task", "n1", i+1)
		task.ServiceID, task.ServiceName, task.Status.State = name, name, swarm.TaskStateRunning

		pair := httproute.KeyPair{Chain: name + strings.Repeat("c", 2800), Key: strings.Repeat("k", 230)}
		w.create(site, task, &cluster.Certificate{ID: name + ".test", Pair: pair})
	}
}

// costOfABackend returns the bytes that a manager sends its own node for one more or less backend, and the allocations
// of both ends. The service's spec changes too, as in scaling.
func costOfABackend(t *testing.T, sites int, withEdge bool) (bytes int, allocations float64) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1")
		w.create(&cluster.Edge{Enabled: withEdge})
		w.createSites(sites)
		node, err := openSession(t, w.dial(w.startLeader(), "m1"), protocol.SessionRequest{Level: cluster.Level})
		if err != nil {
			t.Fatal(err)
		}
		node.next()
		synctest.Wait()

		other := map[swarm.TaskState]swarm.TaskState{
			swarm.TaskStateRunning:  swarm.TaskStateStarting,
			swarm.TaskStateStarting: swarm.TaskStateRunning,
		}
		last := &protocol.Frame{}
		allocations = testing.AllocsPerRun(3, func() {
			w.update(func(tx *store.Tx) {
				site, _ := tx.ServiceByName("site7")
				task := w.task("site7-task").Clone().(*cluster.Task)
				task.Status.State = other[task.Status.State]
				tx.Write(store.PutBoth(task))
				tx.Write(store.PutSpec(new(*site)))
			})
			time.Sleep(10 * time.Millisecond) // the pause between views, on the bubble's clock
			synctest.Wait()
			for len(node.frames) > 0 {
				last = <-node.frames
			}
		})

		encoded, _ := store.Marshal(&protocol.Frame{Edge: last.Edge, EdgeChange: last.EdgeChange})
		bytes = len(encoded)
	})
	return bytes, allocations
}

func TestOneChangedBackendCostsTheSameWithMoreRoutes(t *testing.T) {
	for _, sites := range []int{100, 1000} {
		bytes, allocations := costOfABackend(t, sites, true)
		_, others := costOfABackend(t, sites, false)
		allocations -= others

		t.Logf("%d routes: %d bytes; the edge adds %.0f allocations to %.0f", sites, bytes, allocations, others)
		if bytes > 400 || allocations > 300 {
			t.Errorf("%d routes: want at most 400 bytes and 300 allocations", sites)
		}
	}
}

func TestChangesLeadToWhatANewSessionGets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "m2", "m3", "n1")
		w.create(&cluster.Edge{Enabled: true})
		w.createSites(3)

		open := func(s *dispatch.Server, node string, level int) *stream {
			session, err := openSession(t, w.dial(s, node), protocol.SessionRequest{Level: level})
			if err != nil {
				t.Fatal(err)
			}
			return session
		}

		leader := w.startLeader()
		node := open(leader, "m1", cluster.Level)
		config := node.next().Edge

		label := func(service, key, value string) func(*store.Tx) {
			return func(tx *store.Tx) {
				site, _ := tx.ServiceByName(service)
				site = site.Clone().(*cluster.Service)
				site.Spec.Labels[key] = value
				tx.Write(store.PutSpec(site))
			}
		}
		replaceTask := func(old, id, service string, address int) func(*store.Tx) {
			return func(tx *store.Tx) {
				task := newTask(id, "n1", address)
				task.ServiceID, task.ServiceName, task.Status.State = service, service, swarm.TaskStateRunning
				task.ExposedPort = 3000
				tx.Write(store.Delete(w.task(old)))
				tx.Write(store.Create(task))
			}
		}

		for _, step := range []struct {
			what   string
			change func(*store.Tx)
		}{
			{"another task at the same address", replaceTask("site0-task", "a", "site0", 1)},
			{"an address passes to another service", replaceTask("a", "b", "site1", 1)},
			{"a new host", label("site2", "shoal.http", "site2.test,new.test/path")},
			{"a mode of the log", label("site1", cluster.LabelAccessLog, "errors")},
			{"a certificate goes", func(tx *store.Tx) {
				cert, _ := store.Get[*cluster.Certificate](tx.Snapshot, "site0.test")
				tx.Write(store.Delete(cert))
			}},
			{"a certificate comes together with a task", func(tx *store.Tx) {
				tx.Write(store.Create(&cluster.Certificate{ID: "new.test", Pair: httproute.KeyPair{Chain: "new"}}))
				replaceTask("b", "c", "site0", 1)(tx)
			}},
			{"a node goes down", func(tx *store.Tx) {
				n, _ := store.Get[*cluster.Node](tx.Snapshot, "n1")
				n = new(*n)
				n.Status.State = swarm.NodeStateDown
				tx.Write(store.PutState(n))
			}},
		} {
			w.update(step.change)

			f := node.next()
			next, err := f.ResolveEdge(config)
			if err != nil || f.Edge != nil || next == config {
				t.Fatalf("%s: got %+v, %v, want a change", step.what, f, err)
			}

			config = next
			fresh := open(w.startServer(w.dial(leader, "m3")), "m3", cluster.Level)
			if missing := httproute.Diff(config, fresh.next().Edge); missing != nil {
				t.Fatalf("%s: the changes lack %+v", step.what, *missing)
			}
			fresh.cancel()
		}
	})
}

func TestACertificateDerivesNoBackends(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const sites = 300
		w := newWorld(t, "m1", "n1")
		w.create(&cluster.Edge{Enabled: true})
		w.createSites(sites)
		w.startLeader()
		synctest.Wait()

		allocations := testing.AllocsPerRun(3, func() {
			w.update(func(tx *store.Tx) {
				old, _ := store.Get[*cluster.Certificate](tx.Snapshot, "site7.test")
				cert := *old
				cert.Pair.Chain += "c"
				tx.Write(store.PutSpec(&cert))
			})
			time.Sleep(10 * time.Millisecond) // the pause between views, on the bubble's clock
			synctest.Wait()
		})
		if allocations > 5*sites {
			t.Errorf("got %v allocations beside %d sites, want at most five for each", allocations, sites)
		}
	})
}
