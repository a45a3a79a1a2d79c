package dispatch

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/gap"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link/protocol"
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
	n := &cluster.Node{Index: uint16(i + 1), Level: cluster.Level}
	n.Status.State = []swarm.NodeState{"ready", "disconnected"}[i%2]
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
	t.Spec.ContainerSpec = &swarm.ContainerSpec{Hostname: "{{.Node.Hostname}}-{{.Node.Platform.OS}}"}
	for _, net := range nets {
		t.NetworksAttachments = append(t.NetworksAttachments, swarm.NetworkAttachment{
			Network:   swarm.Network{ID: fmt.Sprint("a", net)},
			Addresses: []netip.Prefix{addrOn(net, host)},
		})
	}
	return t
}

// writeRandom creates, replaces or deletes o.
func writeRandom[T cluster.Object](t *rapid.T, tx *store.Tx, o T) {
	old, exists := store.Get[T](tx.Snapshot, o.Key())
	if !exists {
		tx.Write(store.Create(o))
		return
	}

	*o.GetMeta(), *o.GetStateVersion() = *old.GetMeta(), *old.GetStateVersion()
	changes := []store.Change{store.Delete(old), store.PutState(o), store.PutBoth(o)}
	tx.Write(changes[rapid.IntRange(0, 2).Draw(t, "how")])
}

func changeRandomRecord(t *rapid.T, tx *store.Tx) {
	pick := func(n int) int { return rapid.IntRange(0, n-1).Draw(t, "choice") }
	switch pick(15) {
	case 0, 1, 2, 3:
		nets := [][]int{{0}, {0, 1}, {0, 2}, {1, 2}, {}}[pick(5)]
		task := numberedTask(pick(8), pick(4), pick(3), 1+pick(40), nets...)
		task.Status.State = []swarm.TaskState{"running", "running", "starting", "assigned", "failed"}[pick(5)]
		task.DesiredState = []swarm.TaskState{"running", "running", "shutdown"}[pick(3)]
		task.Status.ContainerStatus = &swarm.ContainerStatus{ContainerID: fmt.Sprint("containerid", pick(2))}
		task.Labels = map[string]string{cluster.LabelCompatMode: "compose"}
		switch pick(10) {
		case 8:
			task.Side = &cluster.Side{}
		case 9:
			task.ServiceID = ""
		}

		writeRandom(t, tx, task)
	case 4:
		writeRandom(t, tx, numberedNode(pick(3)))
	case 5, 6, 7:
		if old, ok := store.Get[*cluster.Node](tx.Snapshot, fmt.Sprint("n", pick(3))); ok {
			tx.Write(store.PutState(withRandomField(t, old)))
		}
	case 8:
		s := numberedService(pick(4), 1+pick(2), pick(8))
		if pick(3) > 0 {
			s.Spec.Labels = map[string]string{"shoal.http": s.ID + ".test"}
		}

		net := 1 + pick(2)
		vip := swarm.EndpointVirtualIP{NetworkID: fmt.Sprint("a", net), Addr: addrOn(net, 100+pick(40))}
		s.Endpoint.VirtualIPs = []swarm.EndpointVirtualIP{vip}
		switch pick(4) {
		case 1:
			s.Gap = gap.Gap{Start: 1, Length: time.Second}
		case 2:
			s.Sleep = &sleep.State{Phase: sleep.Asleep, Nap: 1}
		}

		writeRandom(t, tx, s)
	case 9:
		n := numberedNetwork(2 - pick(3))
		if pick(3) == 2 {
			n.Encrypt()
		}

		writeRandom(t, tx, n)
	case 10:
		sw := tx.Swarm().Clone().(*cluster.Swarm)
		sw.Switch.Step = cluster.SwitchStep(pick(3))
		tx.Write(store.PutState(sw))
	case 11:
		e := &cluster.Edge{ID: cluster.SingletonID, Enabled: pick(4) < 3}
		e.Spec.Constraints = []string{fmt.Sprint("node.hostname!=host", pick(2))}
		writeRandom(t, tx, e)
	case 12, 13, 14:
		if old, ok := store.Get[*cluster.Task](tx.Snapshot, fmt.Sprint("t", pick(8))); ok {
			tx.Write(store.PutState(withRandomStatus(t, old)))
		}
	}
}

// withRandomStatus returns a copy of the task that differs in one field that its node reports.
func withRandomStatus(t *rapid.T, old *cluster.Task) *cluster.Task {
	task := old.Clone().(*cluster.Task)
	i := rapid.IntRange(0, 2).Draw(t, "value")
	rapid.SampledFrom([]func(){
		func() {
			task.Status.ContainerStatus = &swarm.ContainerStatus{ContainerID: fmt.Sprint("containerid", i)}
		},
		func() { task.Status.State = []swarm.TaskState{"ready", "starting", "running"}[i] },
		func() { task.Sockets = &cluster.Sockets{Forwarded: []uint16{80, 443}[:i]} },
	}).Draw(t, "field")()
	return task
}

// withRandomField returns a copy of the node that differs in one field, so that no other makes it dirty.
func withRandomField(t *rapid.T, old *cluster.Node) *cluster.Node {
	n := old.Clone().(*cluster.Node)
	i := rapid.IntRange(0, 2).Draw(t, "value")
	rapid.SampledFrom([]func(){
		func() { n.Stop.Lost = []string{fmt.Sprint("t", i)} },
		func() { n.Status.State = []swarm.NodeState{"disconnected", "ready", "down"}[i] },
		func() { n.Description.Hostname = fmt.Sprint("host", i) },
		func() { n.Description.Platform.OS = fmt.Sprint("os", i) },
		func() { n.Addrs = []netip.Addr{addrOn(9998, i).Addr()} },
		func() { n.Encryption = []cluster.Encryption{{Key: "k"}, {Key: "k", Failure: "none"}, {}}[i] },
		func() { n.Level = 1 + i },
	}).Draw(t, "field")()
	return n
}

func TestViewAgreesWithDerivingEverything(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		f := newViewFixture(t.Fatal)
		f.deriver.minServices = rapid.IntRange(0, 3).Draw(t, "services that get a network an index")
		f.write(func(tx *store.Tx) {
			tx.Write(store.Create(&cluster.Swarm{}))
			for i := range 3 {
				tx.Write(store.Create(numberedTask(i, i, i, 1+i, 0, 1)))
				tx.Write(store.Create(numberedNetwork(i)))
				tx.Write(store.Create(numberedNode(i)))
				tx.Write(store.Create(numberedService(i, 1, 1+i)))
			}
		})

		var sent meshView
		var received *network.Ingress
		agents := []*overlayReceiver{newOverlayReceiver()}
		for range 40 {
			f.write(func(tx *store.Tx) { changeRandomRecord(t, tx) })
			events, _ := f.watcher.Take()
			if rapid.Bool().Draw(t, "the snapshot is ahead") {
				f.write(func(tx *store.Tx) { changeRandomRecord(t, tx) })
				f.build(events)
				events, _ = f.watcher.Take()
			}

			before := f.view
			f.build(events)
			checkView(t, f)
			checkWoken(t, before, f.view)

			if rapid.Bool().Draw(t, "the session runs") {
				for _, agent := range agents {
					agent.receive(t.Fatalf, f.view)
				}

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

// overlayReceiver is both ends of node n0's session, for overlay networks.
type overlayReceiver struct {
	session  *session
	overlays []*network.Overlay
}

func newOverlayReceiver() *overlayReceiver {
	return &overlayReceiver{session: &session{node: "n0", level: cluster.Level}}
}

// receive brings the node up to v, checks that it then has the networks of v, and returns the frame.
func (r *overlayReceiver) receive(fatalf func(string, ...any), v *view) *protocol.Frame {
	f := &protocol.Frame{}
	err := r.session.addOverlayChanges(v, f)
	if err == nil {
		r.overlays, err = f.ResolveOverlays(r.overlays)
	}

	var want []*network.Overlay
	for _, id := range v.overlays.idsForNode(v.snap, r.session.node) {
		want = append(want, v.overlays[id].value)
	}
	if err != nil || !slices.EqualFunc(r.overlays, want, (*network.Overlay).Equal) {
		fatalf("the node has %+v (%v), want %+v", r.overlays, err, want)
	}
	return f
}

func checkView(t *rapid.T, f *viewFixture) {
	snap := f.view.snap
	in := network.Input{
		Nodes:    slices.Collect(store.List[*cluster.Node](snap)),
		Services: slices.Collect(store.List[*cluster.Service](snap)),
		Tasks:    slices.Collect(store.List[*cluster.Task](snap)),
	}
	in.Network, _ = snap.IngressNetwork()
	in.Switch = snap.Swarm().Switch.Step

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
		t.Fatalf("the overlays differ (-want +got):\n%s", cmp.Diff(listFields(want), listFields(got), equateAddrs))
	}

	edge := nextEdge(edgeView{}, snap, mesh.Backends, dirtyNetworks{})
	if diff := cmp.Diff(edge.config, f.view.edge.config, cmpopts.EquateEmpty(), equateAddrs); diff != "" {
		t.Fatalf("the edge differs (-want +got):\n%s", diff)
	}
	if got := f.view.edge.nodes; !maps.Equal(got, edge.nodes) {
		t.Fatalf("the edge runs on %v, want %v", got, edge.nodes)
	}
}

// overlayFields lacks the method Equal, with which cmp.Diff would not say which entry differs.
type overlayFields network.Overlay

func listFields(overlays []*network.Overlay) (fields []overlayFields) {
	for _, o := range overlays {
		fields = append(fields, overlayFields(*o))
	}
	return fields
}

var equateAddrs = cmpopts.EquateComparable(netip.Addr{}, netip.Prefix{})

// checkWoken checks that the nodes that are or were on a changed overlay hear of it.
func checkWoken(t *rapid.T, before, after *view) {
	for _, v := range []*view{before, after} {
		for id, o := range v.overlays {
			for _, p := range o.value.Peers {
				if before.overlays[id] != after.overlays[id] && !slices.Contains(after.overlayNodes, p.NodeID) {
					t.Fatalf("network %s has changed, and only %v are woken, not %s", id, after.overlayNodes, p.NodeID)
				}
			}
		}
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

// newLargeNetwork returns one network whose services have one task each, and a function that adds or removes a
// further task and builds the view.
func newLargeNetwork(t testing.TB, services int) (f *viewFixture, toggleTask func()) {
	f = newViewFixture(t.Fatal)
	f.write(func(tx *store.Tx) {
		tx.Write(store.Create(numberedNetwork(1)))
		tx.Write(store.Create(numberedNode(0)))
		for i := range services {
			s := numberedService(i, 1, 0)
			s.Endpoint.VirtualIPs = []swarm.EndpointVirtualIP{{NetworkID: "a1", Addr: addrOn(1, 1000+i)}}
			tx.Write(store.Create(s))

			task := numberedTask(i, i, 0, 2+i, 1)
			task.Hostname = task.ID
			tx.Write(store.Create(task))
		}
	})

	toggleTask = func() {
		f.write(func(tx *store.Tx) {
			task := numberedTask(-1, 0, 0, 1, 1)
			task.Hostname = task.ID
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
	return f, toggleTask
}

func TestOneTaskCostsAlikeOnALargerNetwork(t *testing.T) {
	measure := func(services int) (allocations float64, deltaBytes int) {
		f, toggleTask := newLargeNetwork(t, services)
		agent := newOverlayReceiver()
		agent.receive(t.Fatalf, f.view)

		toggleTask()
		frame := agent.receive(t.Fatalf, f.view)
		if len(frame.Overlays) != 0 || len(frame.OverlayDeltas) != 1 {
			t.Fatalf("got %d networks and %d deltas, want one delta", len(frame.Overlays), len(frame.OverlayDeltas))
		}
		return testing.AllocsPerRun(10, toggleTask), len(frame.OverlayDeltas[0])
	}

	smallAllocations, smallDelta := measure(30)
	allocations, delta := measure(300)
	if allocations > 1.2*smallAllocations || delta != smallDelta {
		t.Errorf("%.0f allocations and a delta of %d bytes among 300 services, want about the %.0f and %d among 30",
			allocations, delta, smallAllocations, smallDelta)
	}
}

// BenchmarkLargeNetwork measures one task's change, from the store to the node's desired state. "whole" derives and
// sends the network as version 0.6.0 does.
func BenchmarkLargeNetwork(b *testing.B) {
	for _, services := range []int{30, 300} {
		for _, way := range []string{"whole", "incremental"} {
			b.Run(fmt.Sprint(services, "/", way), func(b *testing.B) {
				f, toggleTask := newLargeNetwork(b, services)
				agent := newOverlayReceiver()
				if way == "whole" {
					f.deriver.minServices = services + 1
					clear(f.deriver.indexes)
				}
				agent.receive(b.Fatalf, f.view)

				b.ReportAllocs()
				began := readCPUTime(b)
				for b.Loop() {
					toggleTask()
					agent.receive(b.Fatalf, f.view)
				}
				b.ReportMetric((readCPUTime(b)-began).Seconds()*1000/float64(b.N), "CPU-ms/op")
			})
		}
	}
}

func readCPUTime(b *testing.B) time.Duration {
	var used syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &used); err != nil {
		b.Fatal(err)
	}
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}
