package volume_test

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/network"
)

const overlayID = "overlay"

// composed puts a service into a stack that has the behavior changes of 0.5.
func composed(s *cluster.Service) {
	s.Spec.Labels = map[string]string{
		cluster.LabelStack:      "shop",
		cluster.LabelCompatMode: "compose",
	}
}

func inSwarmMode(s *cluster.Service) { delete(s.Spec.Labels, cluster.LabelCompatMode) }

func onOverlay(s *cluster.Service) {
	s.Spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: overlayID}}
}

func startFirst(s *cluster.Service) {
	s.Spec.UpdateConfig = &swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst}
}

// newNetworkedDatabase is newDatabase on a dual-stack overlay network.
func newNetworkedDatabase(t testing.TB, options ...option) fixture {
	f := fixture{plantest.New(t)}
	n := &cluster.Network{}
	n.ID, n.DriverState.Options = overlayID, map[string]string{cluster.OptionVNI: "4097"}
	n.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{
		{Subnet: plantest.Subnet("10.1.0.0/16")}, {Subnet: plantest.Subnet("fd00::/64")},
	}}
	f.Put(&cluster.Swarm{Level: cluster.Level}, n)

	f.join("a")
	f.deploy("db", 1, append([]option{composed, onOverlay, mounts("data")}, options...)...)
	f.join("b", "c")
	return f
}

// overlay returns what the nodes are told of the network.
func (f fixture) overlay() *network.Overlay {
	snap := f.Store.Snapshot()
	all := network.DeriveOverlays(network.Input{
		Nodes:    slices.Collect(store.List[*cluster.Node](snap)),
		Services: slices.Collect(store.List[*cluster.Service](snap)),
		Tasks:    slices.Collect(store.List[*cluster.Task](snap)),
	}, slices.Collect(store.List[*cluster.Network](snap)))
	if len(all) == 0 {
		return &network.Overlay{}
	}
	return all[0]
}

func (f fixture) resolve(name string) []netip.Addr {
	for _, n := range f.overlay().Names {
		if n.Name == name {
			return n.Addrs
		}
	}
	return nil
}

// destination returns the node that gets untranslated packets for an IPv4 address, or what a VIP does with them.
func (f fixture) destination(addr netip.Addr) string {
	o := f.overlay()
	if i := slices.IndexFunc(o.VIPs, func(v network.VIP) bool { return v.Addr == addr }); i >= 0 {
		if len(o.VIPs[i].Backends) == 0 {
			return "refused"
		}
		return "balanced"
	}

	nodes := ""
	for _, e := range o.Endpoints {
		if e.Addr == addr {
			nodes += e.NodeID
		}
	}
	return nodes
}

func (f fixture) wantDestination(addr netip.Addr, want string) {
	f.Helper()
	if got := f.destination(addr); got != want || !slices.Contains(f.resolve("db"), addr) {
		f.Fatalf("db is %v, and %v leads to %q; want %q", f.resolve("db"), addr, got, want)
	}
}

func TestWhichReplicasKeepTheirAddress(t *testing.T) {
	overlap := func(s *cluster.Service) { s.Spec.Labels[cluster.LabelOverlap] = "true" }
	fixed := func(s *cluster.Service) {
		s.Spec.TaskTemplate.Networks[0].DriverOpts = map[string]string{cluster.OptionAddress: "10.1.0.9"}
	}
	for name, tt := range map[string]struct {
		options []option
		want    string
	}{
		"a database":                     {nil, "a"},
		"start-first that is not obeyed": {[]option{startFirst}, "a"},
		"a fixed address":                {[]option{fixed}, "a"},
		"start-first with overlap":       {[]option{startFirst, overlap}, "balanced"},
		"no volume":                      {[]option{mounts()}, "balanced"},
		"two replicas":                   {[]option{replicas(2)}, "balanced"},
		"the mode swarm":                 {[]option{inSwarmMode}, "balanced"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newNetworkedDatabase(t, tt.options...)
			f.wantDestination(f.resolve("db")[0], tt.want)
		})
	}
}

func TestAnAddressOutlastsUpdatesMovesAndALostNode(t *testing.T) {
	f := newNetworkedDatabase(t, inSwarmMode)
	addr := f.resolve("db")[0]
	f.update("db", composed)
	f.wantDestination(addr, "balanced")
	f.update("db", restart)
	f.wantDestination(addr, "a")
	if service, task := f.resolve("db"), f.resolve("tasks.db"); len(task) != 2 || !slices.Equal(service, task) {
		t.Errorf("the service has %v, and its task %v", service, task)
	}

	f.request(cluster.SourceHome, "b")
	f.finish(copying, last)
	f.wantDestination(addr, "b")

	f.setState("b", swarm.NodeStateDown)
	f.wantWaiting("db", 1, "which is down")
	f.wantDestination(addr, "refused")

	f.LeasesRefused = time.Hour
	f.request(cluster.SourceCopy, "c")
	f.finish(copying, last)
	f.wantDestination(addr, "c")

	plantest.Change(f.Swarm, "b", func(n *cluster.Node) { n.Status.State = swarm.NodeStateReady })
	f.wantDestination(addr, "c") // although the old task still runs
	if peers := f.overlay().Peers; len(peers) != 2 {
		t.Errorf("the peers are %v, want both nodes with a task", peers)
	}
}

func TestScalingUpRestartsNothingAndKeepsTheName(t *testing.T) {
	f := newNetworkedDatabase(t)
	addr := f.resolve("db")[0]
	f.update("db", replicas(2))
	f.wantDestination(addr, "a")
	if got, want := f.resolve("db"), f.resolve("tasks.db"); len(want) != 4 || !slices.Equal(got, want) {
		t.Errorf("db is %v, want both tasks: %v", got, want)
	}

	f.update("db", restart)
	f.wait(time.Minute)
	f.wantDestination(addr, "balanced")
}

func TestARemovedServiceKeepsItsAddressUntilItsTaskHasEnded(t *testing.T) {
	f := newNetworkedDatabase(t)
	claim := cluster.ClaimAddr(overlayID, f.resolve("db")[0])
	f.setState("a", swarm.NodeStateDown)
	f.remove(plantest.Get[*cluster.Service](f.Swarm, "db"))
	if c := plantest.Get[*cluster.Claim](f.Swarm, claim); c.ReleasedAt != 0 {
		t.Errorf("the address is released while a task may have it: %+v", c)
	}

	for _, task := range f.Tasks("db") {
		f.setTaskState(task, swarm.TaskStateShutdown)
	}
	f.plan()
	if c := plantest.Get[*cluster.Claim](f.Swarm, claim); c.ReleasedAt == 0 {
		t.Errorf("the address is still claimed: %+v", c)
	}
}

func (f fixture) setTaskState(t *cluster.Task, state swarm.TaskState) {
	plantest.Change(f.Swarm, t.ID, func(t *cluster.Task) { t.SetStatus(swarm.TaskStatus{State: state}, f.Now) })
}

// The edits include those after which two tasks of the slot could run at once, or on two nodes.
func TestOnlyOneTaskMayUseAnAddress(t *testing.T) {
	edits := []option{
		restart, startFirst, replicas(0), replicas(1), replicas(2), mounts(), mounts("data"), mounts("other"),
		inSwarmMode, composed,
	}
	states := []swarm.NodeState{swarm.NodeStateDown, swarm.NodeStateReady}

	rapid.Check(t, func(rt *rapid.T) {
		f := newNetworkedDatabase(t)
		f.LeasesRefused = time.Hour
		addr := f.resolve("db")[0]
		node := rapid.SampledFrom([]string{"a", "b", "c"})
		rt.Repeat(map[string]func(*rapid.T){
			"edit": func(rt *rapid.T) { plantest.Change(f.Swarm, "db", rapid.SampledFrom(edits).Draw(rt, "edit")) },
			"node": func(rt *rapid.T) {
				state := rapid.SampledFrom(states).Draw(rt, "state")
				plantest.Change(f.Swarm, node.Draw(rt, "node"), func(n *cluster.Node) { n.Status.State = state })
			},
			"report": func(rt *rapid.T) {
				task := rapid.SampledFrom(f.Tasks("db")).Draw(rt, "task")
				state := task.DesiredState
				if !task.WantsToRun() || rapid.IntRange(0, 4).Draw(rt, "luck") == 0 {
					state = swarm.TaskStateFailed
				}
				if f.Store.Snapshot().MayBeRunning(task) {
					f.setTaskState(task, state)
				}
			},
			"recover": func(rt *rapid.T) {
				home := plantest.Get[*cluster.Node](f.Swarm, f.volume().Home)
				to := node.Draw(rt, "to")
				_, isOccupied := f.Store.Snapshot().VolumeAt(to, f.volume().Name)
				if home.Status.State == swarm.NodeStateDown && !isOccupied && f.volume().Moving == nil {
					f.request(cluster.SourceCopy, to)
					f.finish(copying, last)
				}
			},
			"wait": func(*rapid.T) { f.wait(6 * time.Second) },
			"":     func(rt *rapid.T) { f.plan(); checkAddress(rt, f, addr) },
		})
	})
}

func checkAddress(rt *rapid.T, f fixture, addr netip.Addr) {
	var allowed []string
	for _, task := range f.Tasks("db") {
		if task.WantsToRun() && task.Status.State == swarm.TaskStateNew {
			rt.Fatalf("task %s waits for an address: %s", task.ID, task.Status.Err)
		}
		if task.Address(overlayID) != addr || task.DesiredState != swarm.TaskStateRunning {
			continue
		}

		allowed = append(allowed, task.ID)
		if got := f.destination(addr); f.Store.Snapshot().MayBeRunning(task) && got != task.NodeID {
			rt.Fatalf("task %s may run on %s, but its address leads to %q", task.ID, task.NodeID, got)
		}
	}
	if len(allowed) > 1 {
		rt.Fatalf("tasks %v may all run with %v", allowed, addr)
	}
}
