package disaster_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/disaster"
	"shoal.dev/shoal/internal/control/reconcile/address"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/restore"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

// lost is a swarm of the nodes a and b. Each has a service that is pinned to its zone, and a volume with a backup.
type lost struct {
	*plantest.Swarm
	t       *testing.T
	backups []cluster.Backup
}

func newLost(t *testing.T) *lost {
	l := &lost{Swarm: plantest.New(t), t: t}
	if l.Store.Snapshot().Swarm() == nil {
		l.Put(&cluster.Swarm{})
	}

	plantest.Change(l.Swarm, cluster.SingletonID, func(s *cluster.Swarm) { s.ID, s.Level = "old", cluster.Level })
	l.Put(&cluster.BackupPlace{Spec: cluster.BackupPlaceSpec{Name: "far", Address: "/far"}}, &cluster.Follow{ID: "shop"})
	for _, id := range []string{"a", "b"} {
		l.Node(id, func(n *cluster.Node) { n.Description.Hostname, n.Spec.Labels = id, map[string]string{"zone": id} })
		svc := l.Service("db-"+id, 1, func(s *cluster.Service) {
			s.DefaultData = cluster.DataFollow
			s.Spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.labels.zone == " + id}}
			s.Spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "data-" + id}}
		})

		users := []cluster.VolumeUser{{Service: svc.Spec.Name, Slot: 1}}
		l.Put(&cluster.Volume{ID: "v" + id, Name: "data-" + id, Home: id, Epoch: 2, Users: users})
		l.backups = append(l.backups, cluster.Backup{ID: "first", VolumeID: "v" + id, Epoch: 2, At: l.Now, Size: 60})
	}

	l.Settle(service.Planner{})
	return l
}

func (l *lost) plan(at time.Time, room int64, hostnames ...string) (plan cluster.RestorePlan, err error) {
	plan.At = at
	for _, name := range hostnames {
		plan.Machines = append(plan.Machines, cluster.RestoreMachine{Hostname: name, Room: room})
	}

	err = disaster.Plan(l.Store.Snapshot(), &plan, map[string][]cluster.Backup{"far": l.backups})
	return plan, err
}

func (l *lost) begin(isDrill bool, given cluster.BackupAccess, hostnames ...string) {
	plan, err := l.plan(time.Time{}, 1000, hostnames...)
	if err == nil {
		plan.Drill = isDrill
		err = disaster.Rewrite(l.t.Context(), l.Store, &cluster.Restore{RestorePlan: plan, Step: cluster.RestoreJoining}, given)
	}
	if err != nil {
		l.t.Fatal(err)
	}
}

func TestHeirs(t *testing.T) {
	for _, tc := range []struct {
		machines string
		room     int64
		want     string
	}{
		{"x", 120, "x [a b] map[shoal.meets:node.labels.zone==a zone:b];"},
		{"x y z", 60, "x [a] map[zone:a];y [b] map[zone:b];z [] map[];"},
		{"b x", 60, "b [b] map[zone:b];x [a] map[zone:a];"},
		{"x", 119, "the disk of x is too small"},
		{"x x", 120, "give each its own"},
	} {
		plan, err := newLost(t).plan(time.Time{}, tc.room, strings.Fields(tc.machines)...)
		got := ""
		for _, m := range plan.Machines {
			got += fmt.Sprintf("%s %v %v;", m.Hostname, m.Replaces, m.Labels)
		}

		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, tc.want) {
			t.Errorf("onto %s: got %s, want %s", tc.machines, got, tc.want)
		}
	}
}

func TestChoiceOfABackup(t *testing.T) {
	for name, tc := range map[string]struct {
		later cluster.Backup
		at    time.Duration
		want  string
	}{
		"the newest":           {cluster.Backup{Epoch: 2}, 0, "later"},
		"after a move":         {cluster.Backup{Epoch: 3}, 0, "later"},
		"up to a time":         {cluster.Backup{Epoch: 2}, time.Minute, "first"},
		"before all":           {cluster.Backup{Epoch: 2}, -time.Minute, ""},
		"incomplete":           {cluster.Backup{Epoch: 2, Incomplete: true}, 0, "first"},
		"from a replaced home": {cluster.Backup{Epoch: 1}, 0, "first"},
	} {
		l := newLost(t)
		tc.later.ID, tc.later.VolumeID, tc.later.At = "later", "va", l.Now.Add(time.Hour)
		l.backups = append(l.backups, tc.later)

		var at time.Time
		if tc.at != 0 {
			at = l.Now.Add(tc.at)
		}
		if plan, err := l.plan(at, 1000, "x"); err != nil || plan.Volumes[0].Backup.ID != tc.want {
			t.Errorf("%s: got %+v, %v; want %q", name, plan.Volumes[0], err, tc.want)
		}
	}
}

func TestReplicasNeedAMachineEach(t *testing.T) {
	l := newLost(t)
	plantest.Change(l.Swarm, "vb", func(v *cluster.Volume) { v.Name = "data-a" })

	plan, _ := l.plan(time.Time{}, 1000, "x")
	if plan.Volumes[0].To != "x" || plan.Volumes[1].To != "" || !strings.Contains(plan.Volumes[1].Problem, "one more node") {
		t.Errorf("got %+v, want the second left out", plan.Volumes)
	}
}

func TestNoTaskStartsWithoutItsData(t *testing.T) {
	l := newLost(t)
	l.backups = l.backups[:1]
	l.begin(false, cluster.BackupAccess{}, "x")
	wantStep := func(want cluster.RestoreStep) {
		t.Helper()
		l.Settle(restore.Planner{})
		if got := l.Store.Snapshot().Swarm().Restore.Step; got != want {
			t.Fatalf("at the step %s, want %s", got, want)
		}
	}

	wantStep(cluster.RestoreJoining)
	l.Node("x", func(n *cluster.Node) { n.Description.Hostname = "x" })
	wantStep(cluster.RestoreFetching)
	plantest.Change(l.Swarm, "va", func(v *cluster.Volume) { v.LastMove, v.Moving = v.Moving, nil })
	wantStep(cluster.RestoreFetching)
	plantest.Change(l.Swarm, "va", func(v *cluster.Volume) { v.Home = v.LastMove.To })
	wantStep(cluster.RestoreDone)

	l.Settle(service.Planner{}, address.Planner{}, placement.Planner{})
	if a, b := l.Tasks("db-a")[0], l.Tasks("db-b")[0]; a.NodeID != "x" || b.NodeID != "" {
		t.Errorf("the tasks are on %q (%s) and %q, want x and none", a.NodeID, a.Status.Err, b.NodeID)
	}
	if got := disaster.DescribeRestore(l.Store.Snapshot(), l.Now).Services[1]; got.Problem != "waits for volume data-b" {
		t.Errorf("got %+v, want it to wait for its volume", got)
	}
}

func TestTheRestOfAStackIsAwaited(t *testing.T) {
	l := newLost(t)
	l.backups = l.backups[:1]
	for _, id := range []string{"a", "b"} {
		plantest.Change(l.Swarm, "db-"+id, func(s *cluster.Service) {
			s.Spec.Labels = map[string]string{"com.docker.stack.namespace": "shop"}
		})
	}

	l.begin(false, cluster.BackupAccess{}, "x")
	l.Node("x", func(n *cluster.Node) { n.Description.Hostname = "x" })
	plantest.Change(l.Swarm, "va", func(v *cluster.Volume) { v.Home = "x" })
	l.Settle(restore.Planner{})
	l.Settle(service.Planner{})

	for _, tc := range []struct {
		state   swarm.TaskState
		attempt uint64
		after   time.Duration
		want    bool
	}{
		{swarm.TaskStateNew, 0, 0, true},
		{swarm.TaskStatePending, 0, time.Minute, false},
		{swarm.TaskStatePreparing, 0, 5 * time.Minute, true},
		{swarm.TaskStateStarting, 0, 30 * time.Second, true},
		{swarm.TaskStateStarting, 0, time.Minute, false},
		{swarm.TaskStateReady, 1, 0, true},
		{swarm.TaskStateReady, 5, 0, false},
	} {
		plantest.Change(l.Swarm, l.Tasks("db-a")[0].ID, func(task *cluster.Task) {
			task.Status.State, task.Attempt = tc.state, tc.attempt
		})

		got := disaster.DescribeRestore(l.Store.Snapshot(), l.Tasks("db-a")[0].UpdatedAt.Add(tc.after)).Services
		if got[0].Awaited != tc.want || got[1].Awaited {
			t.Errorf("%+v: got %+v", tc, got)
		}
	}
}

func TestImagesThatWereLeftOutAreNotAwaited(t *testing.T) {
	l := newLost(t)
	plantest.Change(l.Swarm, "db-a", func(s *cluster.Service) {
		s.Spec.TaskTemplate.ContainerSpec.Image = cluster.SwarmImageRef("db", "sha256:"+strings.Repeat("a", 64))
	})

	l.begin(false, cluster.BackupAccess{}, "x")
	l.Node("x", func(n *cluster.Node) { n.Description.Hostname = "x" })
	for _, id := range []string{"va", "vb"} {
		plantest.Change(l.Swarm, id, func(v *cluster.Volume) { v.Home = "x" })
	}
	l.Settle(restore.Planner{}, service.Planner{})

	got := disaster.DescribeRestore(l.Store.Snapshot(), l.Tasks("db-a")[0].UpdatedAt.Add(time.Minute)).Services
	if got[0].Awaited || !got[1].Awaited {
		t.Errorf("got %+v, want only the second awaited", got)
	}
}

func TestADrillPromisesNothing(t *testing.T) {
	l := newLost(t)
	plantest.Change(l.Swarm, "db-a", func(s *cluster.Service) {
		s.Spec.Labels = map[string]string{"shoal.image.check": "1h"}
	})
	l.begin(true, cluster.BackupAccess{}, "x")

	snap := l.Store.Snapshot()
	for _, lines := range [][]string{
		plantest.Get[*cluster.Service](l.Swarm, "db-a").ExplainTag(snap.Swarm(), l.Now),
		disaster.DescribeBackups(snap, nil, l.Now).Advice,
	} {
		if len(lines) != 1 || !strings.Contains(lines[0], "a drill") {
			t.Errorf("got %q, want the drill named", lines)
		}
	}
}

func TestAKeyFromWindows(t *testing.T) {
	for _, file := range []string{"\ufeffa:b\r\n", "\xff\xfea\x00:\x00b\x00\r\x00\n\x00"} {
		l := newLost(t)
		l.begin(false, cluster.BackupAccess{Key: file}, "x")
		if got := l.Store.Snapshot().BackupAccess(plantest.Get[*cluster.BackupPlace](l.Swarm, "far")); got.Key != "a:b" {
			t.Errorf("the secret %q gives the key %q", file, got.Key)
		}
	}
}

func TestADrillIsAnotherSwarm(t *testing.T) {
	for _, isDrill := range []bool{false, true} {
		l := newLost(t)
		given := cluster.BackupAccess{Key: "new:key"}
		given.Address = "s3:https://moved.test/far"
		l.begin(isDrill, given, "x")

		snap := l.Store.Snapshot()
		place, _ := store.Get[*cluster.BackupPlace](snap, "far")
		got := snap.BackupAccess(place)
		if got.Address != given.Address || got.Key != given.Key || got.ReadOnly != isDrill {
			t.Errorf("drill %v: the place is %+v, want the given one", isDrill, got)
		}
		if follows := snap.Count(cluster.KindFollow); (got.SwarmID != "old") != isDrill || (follows == 0) != isDrill {
			t.Errorf("drill %v: swarm %s follows %d repositories", isDrill, got.SwarmID, follows)
		}
	}
}

func TestWhatWouldBeLost(t *testing.T) {
	l := newLost(t)
	want := func(isOwnDisk bool, text string) {
		t.Helper()
		s := disaster.DescribeBackups(l.Store.Snapshot(), map[string]bool{"far": isOwnDisk}, l.Now)
		if got := fmt.Sprintf("%q %v", s.Summary, s.Advice); !strings.Contains(got, text) {
			t.Errorf("got %s, want %s", got, text)
		}
	}

	want(false, "shoal backup update --all far")
	for _, id := range []string{"va", "vb"} {
		plantest.Change(l.Swarm, id, func(v *cluster.Volume) { v.DefaultPlace = "far" })
	}
	want(false, "shoal backup update --records far")

	plantest.Change(l.Swarm, "far", func(p *cluster.BackupPlace) { p.Cover.Records, p.Saves.Records.At = true, l.Now })
	want(false, `"" []`)
	want(true, "--address")

	expiring := []cluster.BackupProtection{{Kind: cluster.ProtectionLifecycle, Lapse: "a rule expires files"}}
	plantest.Change(l.Swarm, "far", func(p *cluster.BackupPlace) { p.Protections = expiring })
	want(false, "would be lost")
	plantest.Change(l.Swarm, "far", func(p *cluster.BackupPlace) { p.Protections = nil })

	l.Now = l.Now.Add(48 * time.Hour)
	want(false, "cluster state would be lost")
}

func TestSitesNameThePublicAddress(t *testing.T) {
	for _, tc := range []struct{ label, balancer, edgeAt, want string }{
		{"", "", "", "[192.0.2.1] 192.0.2.1:81"},
		{"203.0.113.9", "", "", "[203.0.113.9] 203.0.113.9:81"},
		{"203.0.113.9", "", "node.role==manager", "[203.0.113.9] 203.0.113.9:81"},
		{"203.0.113.9", "", "node.hostname==b", "[192.0.2.2] 203.0.113.9:81"},
		{"203.0.113.9", "nlb.test", "", "[nlb.test] nlb.test:81"},
		{"Shop-1.elb.test", "", "node.hostname==b", "[Shop-1.elb.test] Shop-1.elb.test:81"},
		{"\x1b[2J", "", "", "[192.0.2.1] 192.0.2.1:81"},
	} {
		l := newLost(t)
		plantest.Change(l.Swarm, cluster.SingletonID, func(s *cluster.Swarm) {
			s.Spec.Labels = map[string]string{cluster.LabelPublicAddress: tc.label}
		})
		plantest.Change(l.Swarm, "a", func(n *cluster.Node) {
			n.Spec.Role, n.ManagerStatus, n.Status.Addr = swarm.NodeRoleManager, &swarm.ManagerStatus{}, "192.0.2.1"
		})
		plantest.Change(l.Swarm, "b", func(n *cluster.Node) { n.Status.Addr = "192.0.2.2" })
		l.Put(&cluster.Edge{Enabled: true, Spec: cluster.EdgeSpec{Constraints: strings.Fields(tc.edgeAt)}})
		l.Service("web", 1, func(s *cluster.Service) {
			s.Spec.Labels = map[string]string{"shoal.http": "shop.test"}
			s.Endpoint.Ports = []swarm.PortConfig{{Protocol: "tcp", TargetPort: 80, PublishedPort: 81}}
			s.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: s.Endpoint.Ports}
		})

		sites := disaster.ListSites(l.Store.Snapshot(), tc.balancer)
		if len(sites) != 2 || fmt.Sprint(sites[0].Addrs, " ", sites[1].URL) != tc.want+"/tcp (web)" {
			t.Errorf("%+q: got %v", tc, sites)
		}
	}
}

func TestADrillRepeatsNoOldDNSAdvice(t *testing.T) {
	l := newLost(t)
	l.Put(&cluster.Certificate{ID: "shop.test", Problem: "add an A or AAAA record for 203.0.113.9"})
	l.begin(true, cluster.BackupAccess{}, "x")

	if c, _ := store.Get[*cluster.Certificate](l.Store.Snapshot(), "shop.test"); c.Problem != "" {
		t.Errorf("got the problem %q, want none", c.Problem)
	}
}
