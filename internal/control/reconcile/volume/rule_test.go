package volume_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

var inStack = label(cluster.LabelStack, "shop")

func TestWhoWaitsForALostNode(t *testing.T) {
	nfs := mount.VolumeOptions{DriverConfig: &mount.Driver{Options: map[string]string{"type": "nfs"}}}
	limited := mount.VolumeOptions{DriverConfig: &mount.Driver{Options: map[string]string{"size": "1G"}}}
	for name, tt := range map[string]struct {
		option option
		waits  int
	}{
		"named volume":    {mounts("data"), 1},
		"named by slot":   {mounts("data{{ .Task.Slot }}"), 1},
		"explicit driver": {volumeOptions(mount.VolumeOptions{DriverConfig: &mount.Driver{Name: "local"}}), 1},
		"with a size":     {volumeOptions(limited), 1},
		"named by node":   {mounts("data{{.Node.Hostname}}"), 0},
		"named by task":   {mounts("{{.Task.Name}}"), 0},
		"anonymous":       {mounts(""), 0},
		"NFS":             {volumeOptions(nfs), 0},
		"any":             {label(cluster.LabelData, cluster.DataAny), 0},
		"before upgrade":  {func(s *cluster.Service) { s.DefaultData = "" }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			f := newDatabase(t, tt.option)
			f.setState("a", swarm.NodeStateDown)
			f.wantWaiting("db", tt.waits, "is on a, which is down")
			if got := len(f.volumes()); got != tt.waits {
				t.Errorf("%d records", got)
			}
		})
	}
}

func TestWhatTheHomeReports(t *testing.T) {
	for name, tt := range map[string]struct {
		copies string
		report cluster.VolumeReport
		waits  int
	}{
		"created by hand for NFS": {"0", cluster.VolumeReport{External: true}, 0},
		"removed":                 {"0", cluster.VolumeReport{Missing: true}, 0},
		"vanished":                {"0", cluster.VolumeReport{Missing: true, Vanished: true}, 1},
		"removed, but has copies": {"1", cluster.VolumeReport{Missing: true}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			f := newDatabase(t, protected(tt.copies, ""))
			f.update("db", replicas(0))
			f.report(f.volume(), "a", tt.report)
			f.setAvailability("a", swarm.NodeAvailabilityPause)
			f.update("db", replicas(1))
			f.wantWaiting("db", tt.waits, "its data")
		})
	}
}

func TestEachSlotReturnsToItsOwnData(t *testing.T) {
	f := newFixture(t, "a", "b", "c", "d", "e")
	f.deploy("zk", 3, mounts("data"))
	before := f.places("zk")

	f.update("zk", restart)
	f.wantOn("zk", before...)
	f.update("zk", replicas(0))
	f.update("zk", replicas(3))
	f.wantOn("zk", before...)
}

func TestAReplicaStartsEmptyOnlyBesideOneWithTheSameVolume(t *testing.T) {
	for name, tt := range map[string]struct {
		options []option
		waits   int
	}{
		"one name":        {[]option{mounts("data")}, 0},
		"a name per slot": {[]option{mounts("data{{.Task.Slot}}")}, 1},
		"with copies":     {[]option{mounts("data"), protected("1", "")}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, "a", "b")
			f.deploy("search", 2, tt.options...)
			f.join("c")
			f.setState("a", swarm.NodeStateDown)
			f.wantWaiting("search", tt.waits, "its data")
		})
	}
}

func TestScalingUpDoesNotReplaceLostData(t *testing.T) {
	f := newDatabase(t)
	f.setState("a", swarm.NodeStateDown)
	f.update("db", replicas(2))
	f.wantWaiting("db", 2, "is on a, which is down")
}

func TestWhoSharesAVolume(t *testing.T) {
	f := newDatabase(t, inStack, constraint("node.id==a"))
	f.deploy("dump", 1, mounts("data"), inStack)
	f.wantOn("dump", "a")

	f.deploy("replica", 1, mounts("data"), inStack, constraint("node.id==b"))
	f.wantOn("replica", "b")

	f.deploy("stranger", 1, mounts("data"))
	f.wantOn("stranger", "c")
}

func TestServicesDeployedTogetherMeet(t *testing.T) {
	f := newFixture(t, "a", "b", "c")
	f.Service("db", 1, mounts("data"), inStack, func(s *cluster.Service) { s.DefaultData = cluster.DataFollow })
	f.deploy("dump", 1, mounts("data"), inStack)
	f.wantOn("dump", f.places("db")...)
}

func TestDataOutlastsItsServiceAndItsNode(t *testing.T) {
	f := newDatabase(t, inStack)
	f.remove(plantest.Get[*cluster.Service](f.Swarm, "db"))
	f.deploy("ballast", 3, constraint("node.id==a"))
	f.deploy("renamed", 1, mounts("data"), inStack)
	f.wantOn("renamed", "a")

	f.remove(plantest.Get[*cluster.Node](f.Swarm, "a"))
	f.wantWaiting("renamed", 1, "has left the swarm. To give it up: shoal volume forget data")
	f.remove(f.volume())
	f.wantWaiting("renamed", 0, "its data")
}

func TestAnEmptyStartLacksTheMigrations(t *testing.T) {
	f := newDatabase(t, inStack)
	_, name := f.volume().Subject()
	f.Put(&cluster.Stack{ID: name})
	f.wait(time.Minute)
	needed := cluster.DataMark{Revision: 1, At: f.Now}
	plantest.Change(f.Swarm, name, func(s *cluster.Stack) { s.Outcomes = []cluster.Outcome{{DataMark: needed}} })

	f.deploy("cache", 1, mounts("new"), inStack)
	f.setState("a", swarm.NodeStateDown)
	lost, _ := f.Store.Snapshot().VolumeAt("a", "data")
	f.remove(lost)

	var older []string
	for _, v := range f.volumes() {
		if f.Store.Snapshot().DataMarkOf(v).Lacks(needed) {
			older = append(older, v.Name)
		}
	}
	if !slices.Equal(older, []string{"data"}) {
		t.Errorf("got %q as older than the code, want only the volume that was given up", older)
	}
}

func TestAMachineThatJoinsAgain(t *testing.T) {
	f := newDatabase(t)
	f.Node("a2", func(n *cluster.Node) { n.Description.Hostname = "a" })
	f.deploy("ballast", 3, constraint("node.id==a2"))
	f.setState("a", swarm.NodeStateDown)
	f.wantWaiting("db", 1, "shoal volume adopt a2 data")

	f.Put(&cluster.Volume{ID: f.NewID(), Name: "data", Home: "a2"})
	f.remove(f.volume())
	f.wantOn("db", "a2")
}

func TestAFailedStartBindsNobody(t *testing.T) {
	f := newFixture(t, "a")
	f.Service("db", 1, mounts("data"), label(cluster.LabelData, cluster.DataFollow))
	f.plan()
	plantest.Change(f.Swarm, f.Tasks("db")[0].ID, func(t *cluster.Task) { t.Status.State = swarm.TaskStateRejected })
	f.setAvailability("a", swarm.NodeAvailabilityPause)
	f.join("b")
	f.wantOn("db", "b")
}

func TestLoadMovesNoData(t *testing.T) {
	f := newFixture(t, "a")
	f.deploy("db", 2, mounts("data{{.Task.Slot}}"), label(cluster.LabelRebalance, cluster.RebalanceAuto))
	f.join("b")
	f.wantOn("db", "a", "a")

	f.update("db", func(s *cluster.Service) {
		s.Spec.TaskTemplate.Resources = &swarm.ResourceRequirements{Reservations: &swarm.Resources{NanoCPUs: 3e9}}
	})
	f.wantOn("db", "a", "a")

	const want = "is on a (cpu: 3 asked, 1 free). Make room there, or: shoal volume move data2 NODE"
	if got := cluster.RoomWait(plantest.Get[*cluster.Service](f.Swarm, "db").UpdateStatus); !strings.Contains(got, want) {
		t.Errorf("the update waits for %q, want %q", got, want)
	}
}

func TestExplain(t *testing.T) {
	f := newDatabase(t)
	e := placement.Explain(f.Store.Snapshot(), plantest.Get[*cluster.Service](f.Swarm, "db"), f.Now)
	if e.Nodes[0].ID != "a" || e.Nodes[1].Refusal != "its data (volume data) is on a" {
		t.Errorf("nodes: %+v", e.Nodes)
	}
	if !slices.Equal(e.Data, []string{"data on a"}) {
		t.Errorf("data: %q", e.Data)
	}
}

func TestAnEmptyStartThatNoTaskRemembers(t *testing.T) {
	f := newDatabase(t, inStack)
	f.Store.SetClock(func() time.Time { return f.Now })
	_, name := f.volume().Subject()
	f.Put(&cluster.Stack{ID: name})
	f.deploy("idle", 0, mounts("unused"), inStack)
	f.wait(time.Minute)

	specs := map[string]swarm.ServiceSpec{}
	for _, service := range []string{"db", "idle"} {
		specs[service] = plantest.Get[*cluster.Service](f.Swarm, service).Spec
	}
	revision := &cluster.Config{}
	revision.ID = f.NewID()
	revision.Spec.Data, _ = json.Marshal(cluster.Revision{Services: specs})
	f.Put(revision)

	needed := cluster.DataMark{Revision: 1, At: f.Now}
	live := cluster.Outcome{ID: revision.ID, WasLive: true, LiveAt: f.Now, DataMark: needed}
	plantest.Change(f.Swarm, name, func(s *cluster.Stack) { s.Outcomes = []cluster.Outcome{live} })

	f.remove(plantest.Get[*cluster.Service](f.Swarm, "db"))
	f.wait(time.Minute)
	f.remove(f.volume())
	f.deploy("again", 1, mounts("data"), inStack)
	f.deploy("first", 1, mounts("unused"), inStack)

	var older []string
	for _, v := range f.volumes() {
		if f.Store.Snapshot().DataMarkOf(v).Lacks(needed) {
			older = append(older, v.Name)
		}
	}
	if !slices.Equal(older, []string{"data"}) {
		t.Errorf("got %q as older than the code, want only the volume that the revision has run with", older)
	}
}
