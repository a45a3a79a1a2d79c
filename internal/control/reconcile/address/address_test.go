package address_test

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/address"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func putIngress(s *plantest.Swarm, subnet string) {
	s.Helper()
	n := &cluster.Network{}
	n.ID = "ing"
	n.Spec.Name, n.Spec.Ingress = "ingress", true
	n.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: netip.MustParsePrefix(subnet)}}}
	s.Put(n)
}

func publish(published uint32) func(*cluster.Service) {
	return func(v *cluster.Service) {
		v.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{
			Protocol:      "tcp",
			TargetPort:    80,
			PublishedPort: published,
		}}}
	}
}

func putTask(s *plantest.Swarm, service string) *cluster.Task {
	s.Helper()
	t := &cluster.Task{}
	t.ID = s.NewID()
	t.ServiceID = service
	t.Slot = 1
	t.DesiredState, t.Status.State = swarm.TaskStateRunning, swarm.TaskStateNew
	s.Put(t)
	return t
}

func reload(s *plantest.Swarm, t *cluster.Task) *cluster.Task {
	return plantest.Get[*cluster.Task](s, t.ID)
}

func TestTasks(t *testing.T) {
	s := plantest.New(t)
	putIngress(s, "10.0.0.0/24")
	s.Service("web", 1, publish(8080))
	s.Service("job", 1)
	web, job := putTask(s, "web"), putTask(s, "job")
	stopped := putTask(s, "web")
	plantest.Change(s, stopped.ID, func(t *cluster.Task) { t.DesiredState = swarm.TaskStateRemove })
	s.Settle(address.Planner{})
	w := reload(s, web)
	addr := w.Address("ing")
	if w.Status.State != swarm.TaskStatePending || w.Status.Message != "pending task scheduling" ||
		!netip.MustParsePrefix("10.0.0.0/24").Contains(addr) {
		t.Errorf("%+v %v", w.Status, addr)
	}

	if a := w.NetworksAttachments[0].Addresses[0]; a.Bits() != 24 {
		t.Errorf("address %v without its subnet", a)
	}

	if c := plantest.Get[*cluster.Claim](s, cluster.ClaimAddr("ing", addr)); c.Owner != w.ID {
		t.Errorf("%+v", c)
	}

	if j := reload(s, job); j.Status.State != swarm.TaskStatePending || j.NetworksAttachments != nil {
		t.Errorf("a task that publishes nothing: %+v", j)
	}

	if x := reload(s, stopped); x.Status.State != swarm.TaskStateNew {
		t.Errorf("a task that should stop: %+v", x.Status)
	}
}

// putAttachment creates the attachment of a container on n1, optionally with a requested address.
func putAttachment(s *plantest.Swarm, network, asked string) *cluster.Task {
	s.Helper()
	t := &cluster.Task{ServiceName: "box"}
	t.ID, t.NodeID = s.NewID(), "n1"
	t.DesiredState, t.Status.State = swarm.TaskStateRunning, swarm.TaskStateNew
	t.Spec.NetworkAttachmentSpec = &swarm.NetworkAttachmentSpec{ContainerID: "c"}
	t.Spec.Networks = []swarm.NetworkAttachmentConfig{{Target: network, Aliases: []string{"box"}}}
	if asked != "" {
		t.Asked = netip.MustParseAddr(asked)
	}

	if t.Asked.Is6() {
		t.Asked, t.Asked6 = netip.Addr{}, t.Asked
	}

	s.Put(t)
	return t
}

func TestAttachments(t *testing.T) {
	s := plantest.New(t)
	s.Node("n1")
	n := &cluster.Network{}
	n.ID, n.Spec.Name = "team", "team"
	n.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{
		Subnet: netip.MustParsePrefix("10.7.0.0/24"),
		Range:  netip.MustParsePrefix("10.7.0.128/25"),
	}, {Subnet: netip.MustParsePrefix("fd07::/64")}}}
	s.Put(n)
	var p address.Planner
	dynamic, outside := putAttachment(s, "team", ""), putAttachment(s, "team", "10.7.0.9")
	s.Settle(p)
	if task := reload(s, dynamic); task.Status.State != swarm.TaskStateRunning || task.RunningAt.IsZero() ||
		!netip.MustParsePrefix("10.7.0.128/25").Contains(task.Address("team")) {
		t.Errorf("%+v %v", task.Status, task.Address("team"))
	}

	if task := reload(s, outside); task.Address("team") != netip.MustParseAddr("10.7.0.9") {
		t.Errorf("an address outside of the range: %+v", task)
	}

	six := putAttachment(s, "team", "fd07::9")
	s.Settle(p)
	task := reload(s, six)
	if task.Address6("team") != netip.MustParseAddr("fd07::9") || !task.Address("team").IsValid() {
		t.Errorf("an address of IPv6: %+v", task)
	}

	for asked, want := range map[string]string{
		"fd07::9": "Address already in use", "fd08::1": "no configured subnet contains IP address fd08::1",
		"10.7.0.9": "Address already in use", "10.7.0.1": "Address already in use", "10.7.0.0": "no configured subnet contains IP address 10.7.0.0",
		"10.7.0.255": "no configured subnet contains IP address 10.7.0.255", "10.8.0.1": "no configured subnet contains IP address 10.8.0.1",
	} {
		task := putAttachment(s, "team", asked)
		s.Settle(p)
		if got := reload(s, task).Status; got.State != swarm.TaskStateNew || got.Err != want {
			t.Errorf("%s: %+v", asked, got)
		}

		plantest.Change(s, task.ID, func(t *cluster.Task) { t.DesiredState = swarm.TaskStateRemove })
	}

	// A request for an address that was just released waits without an error.
	s.AppliedVersions["n1"] = 0
	_, err := s.Store.Update(t.Context(), func(tx *store.Tx) error {
		tx.Write(store.Delete(reload(s, outside)))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	again := putAttachment(s, "team", "10.7.0.9")
	s.Settle(p)
	if got := reload(s, again).Status; got.State != swarm.TaskStateNew || got.Err != "" {
		t.Errorf("while a node holds the address: %+v", got)
	}

	s.AppliedVersions["n1"] = s.Store.Index()
	s.Settle(p)
	if task := reload(s, again); task.Address("team") != netip.MustParseAddr("10.7.0.9") {
		t.Errorf("%+v", task)
	}
}

func TestWhatTasksWaitFor(t *testing.T) {
	s := plantest.New(t)
	s.Service("web", 1, publish(8080))
	a := putTask(s, "web")
	s.Settle(address.Planner{})
	got := reload(s, a).Status
	if got.State != swarm.TaskStateNew ||
		got.Err != "service needs ingress network, but no ingress network is present" {
		t.Errorf("%+v", got)
	}

	putIngress(s, "10.0.0.0/29") // five addresses besides the gateway
	var ts []*cluster.Task
	for range 5 {
		ts = append(ts, putTask(s, "web"))
	}

	s.Settle(address.Planner{})
	waiting := 0
	for _, task := range append(ts, a) {
		task = reload(s, task)
		if task.Status.State == swarm.TaskStateNew {
			waiting++
			if task.Status.Err != "could not find an available IP in subnet 10.0.0.0/29 of network ingress" {
				t.Error(task.Status.Err)
			}
		} else if task.Status.Err != "" {
			t.Errorf("a stale error was not cleared: %s", task.Status.Err)
		}
	}

	if waiting != 1 {
		t.Errorf("%d tasks wait, want 1", waiting)
	}
}

func TestAnAddressIsReusedOnlyWhenNobodyRoutesToIt(t *testing.T) {
	s := plantest.New(t)
	putIngress(s, "10.0.0.0/24")
	s.Service("web", 1, publish(8080))
	s.Node("a")
	s.Node("b")
	s.Node("down", func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
	task := putTask(s, "web")
	var p address.Planner
	s.Settle(p)
	id := cluster.ClaimAddr("ing", reload(s, task).Address("ing"))
	plantest.Change(s, task.ID, func(t *cluster.Task) { t.NodeID, t.Status.State = "a", swarm.TaskStateRunning })
	s.Settle(p)
	if c := plantest.Get[*cluster.Claim](s, id); c.ReleasedAt != 0 {
		t.Fatal("released while in use")
	}

	plantest.Change(s, task.ID, func(t *cluster.Task) { t.Status.State = swarm.TaskStateFailed })
	ended := s.Store.Index()
	s.Settle(p)
	if c := plantest.Get[*cluster.Claim](s, id); c.ReleasedAt != ended {
		t.Fatalf("released at %d, not %d", c.ReleasedAt, ended)
	}

	s.AppliedVersions["a"] = ended
	s.Settle(p)
	plantest.Get[*cluster.Claim](s, id) // node b may still route to it
	if _, _, again := s.Plan(p); again.IsZero() {
		t.Error("no replan was scheduled")
	}

	s.AppliedVersions["b"] = ended
	s.Settle(p)
	if _, ok := store.Get[*cluster.Claim](s.Store.Snapshot(), id); ok {
		t.Error("the claim is still there")
	}
}

func TestNodes(t *testing.T) {
	s := plantest.New(t)
	var p address.Planner
	s.Node("a")
	s.Settle(p)
	if n := plantest.Get[*cluster.Node](s, "a"); n.Index != 1 || n.IngressAddr.IsValid() {
		t.Errorf("%d %v", n.Index, n.IngressAddr)
	}

	putIngress(s, "10.0.0.0/24")
	s.Node("b")
	s.Node("c")
	s.Settle(p)
	var got []string
	for _, id := range []string{"a", "b", "c"} {
		n := plantest.Get[*cluster.Node](s, id)
		got = append(got, fmt.Sprint(n.Index, " ", n.IngressAddr))
	}

	if want := []string{"1 10.0.0.2", "2 10.0.0.3", "3 10.0.0.4"}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}

	// A removed node's index and address are reused once the other nodes have dropped them.
	b := plantest.Get[*cluster.Node](s, "b")
	_, err := s.Store.Update(t.Context(), func(tx *store.Tx) error { tx.Write(store.Delete(b)); return nil })
	if err != nil {
		t.Fatal(err)
	}

	s.Node("d")
	s.Settle(p)
	if n := plantest.Get[*cluster.Node](s, "d"); n.Index != 4 || n.IngressAddr.String() != "10.0.0.5" {
		t.Errorf("d has %d %v while a and c may know b", n.Index, n.IngressAddr)
	}

	for _, id := range []string{"a", "c", "d"} {
		s.AppliedVersions[id] = s.Store.Index()
	}

	s.Settle(p)
	s.Node("e")
	s.Settle(p)
	if n := plantest.Get[*cluster.Node](s, "e"); n.Index != 2 || n.IngressAddr.String() != "10.0.0.3" {
		t.Errorf("e has %d %v", n.Index, n.IngressAddr)
	}
}

func TestServices(t *testing.T) {
	s := plantest.New(t)
	var p address.Planner
	s.Put(&cluster.Claim{ID: cluster.ClaimPort("tcp", 8080), Owner: "web"})
	s.Service("web", 1, publish(8080))
	s.Service("open", 1, publish(0))
	s.Settle(p)
	if e := plantest.Get[*cluster.Service](s, "web").Endpoint; len(e.Ports) != 1 || e.Ports[0].PublishedPort != 8080 ||
		e.Ports[0].PublishMode != swarm.PortConfigPublishModeIngress || len(e.Spec.Ports) != 1 {
		t.Errorf("%+v", e)
	}

	e := plantest.Get[*cluster.Service](s, "open").Endpoint
	port := e.Ports[0].PublishedPort
	if port < 30000 || port > 32767 || e.Spec.Ports[0].PublishedPort != 0 {
		t.Errorf("%+v", e)
	}

	if c := plantest.Get[*cluster.Claim](s, cluster.ClaimPort("tcp", port)); c.Owner != "open" {
		t.Errorf("%+v", c)
	}

	// A dynamic port survives other changes, and is freed when it is unpublished.
	plantest.Change(s, "open", func(v *cluster.Service) {
		v.Spec.EndpointSpec.Ports = append(v.Spec.EndpointSpec.Ports, swarm.PortConfig{Protocol: "udp", TargetPort: 53})
	})
	s.Settle(p)
	if e := plantest.Get[*cluster.Service](s, "open").Endpoint; len(e.Ports) != 2 || e.Ports[0].PublishedPort != port {
		t.Errorf("%+v", e)
	}

	plantest.Change(s, "open", func(v *cluster.Service) { v.Spec.EndpointSpec = nil })
	s.Settle(p)
	for c := range store.ListPrefix[*cluster.Claim](s.Store.Snapshot(), "port/") {
		if c.Owner == "open" {
			t.Errorf("%s is still claimed", c.ID)
		}
	}

	// A deleted service leaves no claim behind.
	s.Service("gone", 1, publish(0))
	s.Settle(p)
	v := plantest.Get[*cluster.Service](s, "gone")
	_, err := s.Store.Update(t.Context(), func(tx *store.Tx) error { tx.Write(store.Delete(v)); return nil })
	if err != nil {
		t.Fatal(err)
	}

	s.Settle(p)
	for c := range store.ListPrefix[*cluster.Claim](s.Store.Snapshot(), "port/") {
		if c.Owner == "gone" {
			t.Errorf("%s is still claimed", c.ID)
		}
	}
}

// Whatever is allocated and freed, no two tasks share an address, and none is the gateway's or outside the subnet.
func TestAddressesAreUnique(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		s := plantest.New(t)
		bits := rapid.IntRange(26, 30).Draw(rt, "bits")
		subnet := netip.MustParsePrefix(fmt.Sprintf("10.9.8.0/%d", bits))
		putIngress(s, subnet.String())
		s.Service("web", 1, publish(8080))
		s.Node("n")
		var p address.Planner
		var ts []*cluster.Task
		room := 1<<(32-bits) - 4 // minus the network, broadcast, gateway and node addresses
		for range rapid.IntRange(1, 30).Draw(rt, "steps") {
			if rapid.Bool().Draw(rt, "more") || len(ts) == 0 {
				for range rapid.IntRange(1, 20).Draw(rt, "tasks") {
					ts = append(ts, putTask(s, "web"))
				}
			} else {
				task := reload(s, ts[rapid.IntRange(0, len(ts)-1).Draw(rt, "which")])
				if !task.Ended() {
					plantest.Change(s, task.ID, func(t *cluster.Task) {
						t.NodeID, t.Status.State = "n", swarm.TaskStateFailed
					})
				}
			}

			s.AppliedVersions["n"] = s.Store.Index() + 100
			s.Settle(p)
			seen := map[netip.Addr]string{plantest.Get[*cluster.Node](s, "n").IngressAddr: "n"}
			live, waiting := 0, 0
			for _, vip := range plantest.Get[*cluster.Service](s, "web").Endpoint.VirtualIPs {
				seen[vip.Addr.Addr()] = "web"
				live++
			}

			for _, task := range ts {
				task = reload(s, task)
				a := task.Address("ing")
				switch {
				case task.Ended():
				case !a.IsValid():
					waiting++
				default:
					live++
					if seen[a] != "" || !subnet.Contains(a) || a == subnet.Addr() || a == subnet.Addr().Next() {
						rt.Fatalf("task %s has %v, %q", task.ID, a, seen[a])
					}

					seen[a] = task.ID
				}
			}

			if waiting > 0 && live != room {
				rt.Fatalf("%d tasks wait and %d of %d addresses are taken", waiting, live, room)
			}
		}
	})
}

// BenchmarkTasks allocates for 1 and for 1,000 tasks while 60,000 of 65,533 addresses are taken.
func BenchmarkTasks(b *testing.B) {
	for _, n := range []int{1, 1000} {
		b.Run(fmt.Sprintf("%dtasks/60000taken", n), func(b *testing.B) {
			s := plantest.New(b)
			putIngress(s, "10.0.0.0/16")
			s.Service("web", 1, publish(8080))
			base := netip.MustParseAddr("10.0.0.2")
			for chunk := range 60 {
				var cs []cluster.Object
				for i := range 1000 {
					offset := uint32(chunk*1000 + i)
					a := base.As4()
					v := uint32(a[2])<<8 | uint32(a[3]) + offset
					cs = append(cs, &cluster.Claim{
						ID:         cluster.ClaimAddr("ing", netip.AddrFrom4([4]byte{10, 0, byte(v >> 8), byte(v)})),
						Owner:      "x",
						ReleasedAt: 1 << 60,
					})
				}

				s.Put(cs...)
			}

			for range n {
				putTask(s, "web")
			}

			var p address.Planner
			snap := s.Store.Snapshot()
			b.ResetTimer()
			for b.Loop() {
				if got := len(p.Plan(snap, "tasks", s.Env()).Groups); got != n {
					b.Fatal(got)
				}
			}
		})
	}
}

// Nodes get new addresses when the ingress network is replaced.
func TestNodesMoveToANewRoutingMesh(t *testing.T) {
	s := plantest.New(t)
	putIngress(s, "10.0.0.0/24")
	s.Node("a")
	var p address.Planner
	s.Settle(p)
	old := plantest.Get[*cluster.Node](s, "a").IngressAddr
	if _, err := s.Store.Update(t.Context(), func(tx *store.Tx) error {
		tx.Write(store.Delete(plantest.Get[*cluster.Network](s, "ing")))
		n := &cluster.Network{}
		n.ID, n.Spec.Ingress = "new", true
		n.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: netip.MustParsePrefix("10.0.0.0/25")}}}
		tx.Write(store.Create(n))
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	s.AppliedVersions["a"] = s.Store.Index() + 100
	s.Settle(p)
	n := plantest.Get[*cluster.Node](s, "a")
	snap := s.Store.Snapshot()
	if c, ok := store.Get[*cluster.Claim](snap, cluster.ClaimAddr("new", n.IngressAddr)); !ok || c.Owner != "a" {
		t.Errorf("%s %+v", n.IngressAddr, c)
	}

	if c, ok := store.Get[*cluster.Claim](snap, cluster.ClaimAddr("ing", old)); ok && c.ReleasedAt == 0 {
		t.Errorf("the old address stays: %+v", c)
	}
}
