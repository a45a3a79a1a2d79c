package dispatch

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/network"
)

// viewFixture builds views by hand, so that a test decides how far the events lag behind the snapshot.
type viewFixture struct {
	server  *Server
	watcher *store.Watcher
	deriver *deriver
	view    *view
	fatal   func(...any)
}

func newViewFixture(fatal func(...any)) *viewFixture {
	st := store.New()
	store.NewLocal(st)
	f := &viewFixture{server: New(Config{Store: st, Managers: func() []swarm.Peer { return nil }}), fatal: fatal}
	w, snap := st.Watch()
	f.watcher, f.deriver = w, newDeriver(snap, 0)
	f.view, _ = f.server.buildView(nil, f.deriver, snap, 0, dirtyNetworks{all: true})
	return f
}

func (f *viewFixture) write(fn func(*store.Tx)) {
	_, err := f.server.cfg.Store.Update(context.Background(), func(tx *store.Tx) error { fn(tx); return nil })
	if err != nil {
		f.fatal(err)
	}
}

func (f *viewFixture) build(events []store.Event) {
	snap := f.server.cfg.Store.Snapshot()
	f.deriver.trackMembers(events)

	var err error
	if f.view, err = f.server.buildView(f.view, f.deriver, snap, 0, networksDirtiedBy(events, snap)); err != nil {
		f.fatal(err)
	}
}

func addrOn(net, host int) netip.Prefix {
	return netip.PrefixFrom(netip.AddrFrom4([4]byte{byte(10 + net/256), byte(net), byte(host / 256), byte(host)}), 16)
}

// numberedNetwork returns an overlay network, or the ingress network for 0.
func numberedNetwork(i int) *cluster.Network {
	n := &cluster.Network{}
	n.ID, n.Spec.Name, n.Spec.Ingress = fmt.Sprint("a", i), fmt.Sprint("a", i), i == 0
	n.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: addrOn(i, 0)}}}
	n.DriverState.Options = map[string]string{"com.docker.network.driver.overlay.vxlanid_list": fmt.Sprint(4096 + i)}
	return n
}

func numberedNode(i int) *cluster.Node {
	n := &cluster.Node{Index: uint16(i + 1)}
	n.ID, n.DataPathAddr, n.IngressAddr = fmt.Sprint("n", i), addrOn(9999, i).Addr(), addrOn(0, 63000+i).Addr()
	return n
}

func numberedService(i, net, port int) *cluster.Service {
	s := &cluster.Service{}
	s.ID, s.Spec.Name = fmt.Sprint("s", i), fmt.Sprint("s", i)
	s.Spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: fmt.Sprint("a", net)}}
	if port > 0 {
		s.Endpoint.Ports = []swarm.PortConfig{{TargetPort: 80, PublishedPort: uint32(port)}}
	}
	return s
}

// numberedTask returns a running task with the same host number on each of the networks.
func numberedTask(i, service, node, host int, nets ...int) *cluster.Task {
	t := &cluster.Task{}
	t.ID, t.ServiceID, t.NodeID = fmt.Sprint("t", i), fmt.Sprint("s", service), fmt.Sprint("n", node)
	t.DesiredState, t.Status.State = swarm.TaskStateRunning, swarm.TaskStateRunning
	t.Spec.ContainerSpec = &swarm.ContainerSpec{Hostname: "{{.Node.Hostname}}"}
	for _, net := range nets {
		t.NetworksAttachments = append(t.NetworksAttachments, swarm.NetworkAttachment{
			Network:   swarm.Network{ID: fmt.Sprint("a", net)},
			Addresses: []netip.Prefix{addrOn(net, host)},
		})
	}
	return t
}

// writeRandom creates, replaces or deletes o.
func writeRandom[T cluster.Object](t *rapid.T, tx *store.Tx, o T, keepVersions func(old T)) {
	old, exists := store.Get[T](tx.Snapshot, o.Key())
	if !exists {
		tx.Write(store.Create(o))
		return
	}

	keepVersions(old)
	changes := []store.Change{store.Delete(old), store.PutState(o), store.PutBoth(o)}
	tx.Write(changes[rapid.IntRange(0, 2).Draw(t, "how")])
}

func changeRandomRecord(t *rapid.T, tx *store.Tx) {
	pick := func(n int) int { return rapid.IntRange(0, n-1).Draw(t, "choice") }
	switch pick(8) {
	case 0, 1, 2, 3:
		nets := [][]int{{0}, {0, 1}, {0, 2}, {1, 2}, {}}[pick(5)]
		task := numberedTask(pick(8), pick(4), pick(3), 1+pick(40), nets...)
		task.Status.State = []swarm.TaskState{"running", "running", "assigned", "failed"}[pick(4)]
		task.DesiredState = []swarm.TaskState{"running", "running", "shutdown"}[pick(3)]
		if pick(10) == 9 {
			task.ServiceID = ""
		}

		writeRandom(t, tx, task, func(old *cluster.Task) { task.Meta, task.StateVersion = old.Meta, old.StateVersion })
	case 4, 5:
		n := numberedNode(pick(3))
		n.Status.State = []swarm.NodeState{"ready", "disconnected", "down"}[pick(3)]
		n.Stop.Lost = []string{fmt.Sprint("t", pick(3))}
		n.Description.Hostname = fmt.Sprint("host", pick(2))
		n.Addrs = []netip.Addr{addrOn(9998, pick(2)).Addr()}
		writeRandom(t, tx, n, func(old *cluster.Node) { n.Meta, n.StateVersion = old.Meta, old.StateVersion })
	case 6:
		s := numberedService(pick(4), 1+pick(2), pick(8))
		writeRandom(t, tx, s, func(old *cluster.Service) { s.Meta, s.StateVersion = old.Meta, old.StateVersion })
	case 7:
		n := numberedNetwork(2 - pick(3))
		writeRandom(t, tx, n, func(old *cluster.Network) { n.Meta, n.StateVersion = old.Meta, old.StateVersion })
	}
}

func TestViewAgreesWithDerivingEverything(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		f := newViewFixture(t.Fatal)
		f.write(func(tx *store.Tx) {
			for i := range 3 {
				tx.Write(store.Create(numberedNetwork(i)))
				tx.Write(store.Create(numberedNode(i)))
				tx.Write(store.Create(numberedService(i, 1, 1+i)))
			}
		})

		var sent meshView
		var received *network.Ingress
		for range 40 {
			f.write(func(tx *store.Tx) { changeRandomRecord(t, tx) })
			events, _ := f.watcher.Take()
			if rapid.Bool().Draw(t, "the snapshot is ahead") {
				f.write(func(tx *store.Tx) { changeRandomRecord(t, tx) })
				f.build(events)
				events, _ = f.watcher.Take()
			}

			f.build(events)
			checkView(t, f)

			if rapid.Bool().Draw(t, "the session runs") {
				update, err := f.view.mesh.updateSince(sent)
				if update != nil {
					received, err = update.Resolve(received)
				}
				if sent = f.view.mesh; err != nil || !received.Equal(sent.ingress) {
					t.Fatalf("the node has %+v (%v), want %+v", received, err, sent.ingress)
				}
			}
		}
	})
}

func checkView(t *rapid.T, f *viewFixture) {
	snap := f.view.snap
	in := network.Input{
		Nodes:    slices.Collect(store.List[*cluster.Node](snap)),
		Services: slices.Collect(store.List[*cluster.Service](snap)),
		Tasks:    slices.Collect(store.List[*cluster.Task](snap)),
	}
	in.Network, _ = snap.IngressNetwork()

	mesh := network.DeriveMesh(in)
	if got := f.view.mesh.ingress; !got.Equal(mesh.Ingress) {
		t.Fatalf("the mesh is %+v, want %+v", got, mesh.Ingress)
	}
	if got := f.deriver.mesh.Backends; !maps.EqualFunc(got, mesh.Backends, slices.Equal) {
		t.Fatalf("the backends are %v, want %v", got, mesh.Backends)
	}

	var got []*network.Overlay
	for _, id := range slices.Sorted(maps.Keys(f.view.overlays)) {
		got = append(got, f.view.overlays[id].value)
	}

	want := network.DeriveOverlays(in, slices.Collect(store.List[*cluster.Network](snap)))
	if !slices.EqualFunc(got, want, (*network.Overlay).Equal) {
		t.Fatalf("the overlays are %+v, want %+v", got, want)
	}
}

// newBusyFixture returns services of ten tasks that each publish a port and have an overlay network of their own, and
// a function that adds or removes one task and builds the view.
func newBusyFixture(t testing.TB, services int) (toggleTask func()) {
	f := newViewFixture(t.Fatal)
	f.write(func(tx *store.Tx) { tx.Write(store.Create(numberedNetwork(0))) })
	for i := range services {
		f.write(func(tx *store.Tx) {
			tx.Write(store.Create(numberedNetwork(1 + i)))
			tx.Write(store.Create(numberedService(i, 1+i, 1+i)))
			if i < 200 {
				tx.Write(store.Create(numberedNode(i)))
			}

			for j := 10 * i; j < 10*i+10; j++ {
				tx.Write(store.Create(numberedTask(j, i, j%10, 2+j, 0, 1+i)))
			}
		})
	}

	toggleTask = func() {
		f.write(func(tx *store.Tx) {
			task := numberedTask(-1, 0, 0, 1, 0, 1)
			if old, ok := store.Get[*cluster.Task](tx.Snapshot, task.ID); ok {
				tx.Write(store.Delete(old))
			} else {
				tx.Write(store.Create(task))
			}
		})

		events, _ := f.watcher.Take()
		f.build(events)
	}
	toggleTask()
	return toggleTask
}

func TestOneTaskAllocatesAlikeInALargerSwarm(t *testing.T) {
	small := testing.AllocsPerRun(10, newBusyFixture(t, 10))
	large := testing.AllocsPerRun(10, newBusyFixture(t, 100))
	if large > 1.2*small {
		t.Errorf("%.0f allocations beside 100 services, want about the %.0f beside 10", large, small)
	}
}

func BenchmarkViewOfOneTask(b *testing.B) {
	for _, services := range []int{600, 6000} {
		b.Run(fmt.Sprint(10*services, " tasks"), func(b *testing.B) {
			toggleTask := newBusyFixture(b, services)
			b.ReportAllocs()
			for b.Loop() {
				toggleTask()
			}
		})
	}
}
