package console

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// addDatabase adds shop_db, whose one task runs on node1 with the volume shop_data.
func (f *fixture) addDatabase() {
	f.addService("shop_db", 1)
	mounts := []mount.Mount{{Type: mount.TypeVolume, Source: "shop_data", Target: "/data"}}
	edit(f, f.service("shop_db").ID, func(s *cluster.Service) {
		s.Spec.Labels[cluster.LabelData] = cluster.DataFollow
		s.Spec.TaskTemplate.ContainerSpec.Mounts = mounts
	})
	edit(f, "shop_db-1", func(t *cluster.Task) { t.Spec.ContainerSpec.Mounts = mounts })

	f.write(store.Create(&cluster.Volume{
		ID:     "data",
		Name:   "shop_data",
		Home:   "node1id",
		Owners: []string{cluster.StackOwner("shop")},
		Users:  []cluster.VolumeUser{{Service: "shop_db", Slot: 1}},
	}))
}

func (f *fixture) stopTasks(ids ...string) {
	for _, id := range ids {
		edit(f, id, func(t *cluster.Task) {
			t.DesiredState = swarm.TaskStateShutdown
			t.SetStatus(swarm.TaskStatus{State: swarm.TaskStateShutdown}, time.Now())
		})
	}
}

func (f *fixture) place(service string, placement swarm.Placement) {
	edit(f, f.service(service).ID, func(s *cluster.Service) { s.Spec.TaskTemplate.Placement = &placement })
}

func TestDrainPreviewNamesWhatGoesDown(t *testing.T) {
	f := newFixture(t)
	f.addNode("node2")
	f.addDatabase()
	want := func(effect string, warnings ...string) {
		t.Helper()
		p := f.preview("drain", wire.Input{Target: "node1"})
		wantText(t, p.Changes[len(p.Changes)-1].Effect, effect)
		wantText(t, strings.Join(p.Warnings, "\n"), strings.Join(warnings, "\n"))
	}

	want("5 tasks stopped, with the data of 1 volume on this node; replicas start on other nodes")

	pinned := swarm.Placement{Constraints: []string{"node.hostname==node1"}}
	f.place("bank_api", pinned)
	f.place("shop_api", swarm.Placement{MaxReplicas: 1})
	f.place("shop_db", pinned)
	const bank = "bank_api goes down: no suitable node " +
		"(1 node not available for new tasks; scheduling constraints not satisfied on 1 node)."
	const shop = "shop_api loses 1 of 2 tasks: no suitable node " +
		"(1 node not available for new tasks; max replicas per node limit exceed)."
	want("5 tasks stopped, with the data of 1 volume on this node",
		bank, shop, "shop_db goes down: no other node can take its volume shop_data.")

	f.stopTasks("shop_db-1")
	edit(f, f.service("shop_db").ID, func(s *cluster.Service) { *s.Spec.Mode.Replicated.Replicas = 0 })
	want("4 tasks stopped", bank, shop, "The data of shop_data stays on the node, because no task needs it now.")
}

func TestANodeIsDrainedOnlyOnceItCanBeSwitchedOff(t *testing.T) {
	f := newFixture(t)
	f.addNode("node2")
	f.addDatabase()
	want := func(state, problems string) {
		t.Helper()
		node := decode[wire.Node](t, f.get("admin", "views/node/node1"), http.StatusOK)
		var got []string
		for _, p := range node.Problems {
			got = append(got, p.What)
		}
		wantText(t, node.Drain+": "+strings.Join(got, ", "), state+": "+problems)
	}
	const holdsData = "node1 still holds the data of shop_data"

	want("", "")
	edit(f, "node1id", func(n *cluster.Node) { n.Spec.Availability = swarm.NodeAvailabilityDrain })
	want("draining", "")

	f.stopTasks("shop_api-1", "shop_api-2", "bank_api-1", "bank_api-2", "shop_db-1")
	edit(f, "data", func(v *cluster.Volume) { v.Moving = &cluster.VolumeMove{To: "node2id"} })
	want("draining", "")

	edit(f, "data", func(v *cluster.Volume) { v.Moving, v.Stuck = nil, "no other node suits the tasks that use it" })
	want("holds data", holdsData)

	// The service is stopped, and its volume still names it.
	edit(f, f.service("shop_db").ID, func(s *cluster.Service) { *s.Spec.Mode.Replicated.Replicas = 0 })
	edit(f, "data", func(v *cluster.Volume) { v.Stuck = "" })
	want("holds data", holdsData)
	volume := decode[wire.Volumes](t, f.get("admin", "views/volumes"), http.StatusOK).Volumes["data"]
	wantText(t, []any{volume.UsedBy, volume.Services}, "[[] [shop_db]]")

	edit(f, "data", func(v *cluster.Volume) { v.Home = "node2id" })
	want("drained", "")
}

// makeGlobal turns bank_api into a global service with a volume.
func (f *fixture) makeGlobal(volume string) {
	edit(f, f.service("bank_api").ID, func(s *cluster.Service) {
		s.Spec.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}}
		s.Spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: volume,
			Target: "/data"}}
	})
}

func TestDrainPreviewSaysEitherThatAVolumeMovesOrThatItStays(t *testing.T) {
	f := newFixture(t)
	f.addNode("node2")
	f.addDatabase()
	want := func(outcome string) {
		t.Helper()
		p := f.preview("drain", wire.Input{Target: "node1"})

		var got []string
		if slices.ContainsFunc(p.Changes, func(c wire.Change) bool {
			return c.Name == "shop_data" && c.Action == "move"
		}) {
			got = append(got, "moves")
		}
		if strings.Contains(strings.Join(p.Warnings, " "), "shop_data stays") {
			got = append(got, "stays")
		}
		wantText(t, strings.Join(got, " and "), outcome)
	}

	f.makeGlobal("shop_data")
	want("moves")

	// A scheduled job's volume waits for the next run.
	f.stopTasks("shop_db-1")
	edit(f, f.service("shop_db").ID, func(s *cluster.Service) { s.Schedule = &cluster.ScheduleStatus{} })
	want("stays")
}

func TestANodeWithTheVolumeOfAGlobalServiceIsNotDrained(t *testing.T) {
	f := newFixture(t)
	f.addNode("node2")
	f.makeGlobal("bank_cache")
	edit(f, "node1id", func(n *cluster.Node) { n.Spec.Availability = swarm.NodeAvailabilityDrain })
	f.stopTasks("shop_api-1", "shop_api-2", "bank_api-1", "bank_api-2")

	node := decode[wire.Node](t, f.get("admin", "views/node/node1"), http.StatusOK)
	wantText(t, node.Drain, "holds data")
	wantText(t, node.Problems[0].What, "node1 still holds the data of bank_cache")
}

func TestActivatingANodeThatIsOff(t *testing.T) {
	f := newFixture(t)
	edit(f, "node1id", func(n *cluster.Node) {
		n.Spec.Availability, n.Status.State = swarm.NodeAvailabilityDrain, swarm.NodeStateDown
	})

	const want = "node1 is not reachable, and accepts tasks only once it is back"
	p := f.preview("activate", wire.Input{Target: "node1"})
	wantText(t, p.Warnings, "["+want+"]")

	confirmed := f.post("admin", "activate", wire.Input{Target: "node1", Basis: p.Basis})
	wantText(t, decode[wire.Outcome](t, confirmed, http.StatusOK).Message, want)
}
