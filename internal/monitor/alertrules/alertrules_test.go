package alertrules

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/status"
)

const day = 24 * time.Hour

// fixture is a healthy swarm: node a runs the tasks web1 and web2 of service web, which is an hour old.
type fixture struct {
	*plantest.Swarm
	signals Signals
	report  *usage.Report
}

func newFixture(t testing.TB) *fixture {
	f := &fixture{Swarm: plantest.New(t)}
	f.Now = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	f.Store.SetClock(func() time.Time { return f.Now })
	f.report = &usage.Report{
		Services: map[string]usage.Row{"web": {usage.CPU: 2, usage.TaskCount: 2}},
		Limits:   &usage.Limits{NotBefore: f.Now, NotAfter: f.Now.Add(90 * day)},
	}
	f.signals = Signals{Reports: map[string]*usage.Report{"a": f.report}, Voters: map[string]bool{"a": true}}

	f.Node("a")
	f.Service("web", 2)
	f.Put(newTask("web1", 1), newTask("web2", 2))
	f.pass(time.Hour)
	return f
}

func newTask(id string, slot int) *cluster.Task {
	t := &cluster.Task{ServiceName: "web"}
	t.ID, t.ServiceID, t.NodeID, t.Slot = id, "web", "a", slot
	t.DesiredState, t.Status.State = swarm.TaskStateRunning, swarm.TaskStateRunning
	return t
}

func (f *fixture) pass(d time.Duration)              { f.Now = f.Now.Add(d) }
func (f *fixture) node(change func(*cluster.Node))   { plantest.Change(f.Swarm, "a", change) }
func (f *fixture) web(change func(*cluster.Service)) { plantest.Change(f.Swarm, "web", change) }

func (f *fixture) end(id string, state swarm.TaskState, err string) {
	plantest.Change(f.Swarm, id, func(t *cluster.Task) {
		t.DesiredState, t.Status.State, t.Status.Err = swarm.TaskStateShutdown, state, err
		t.EndedAt = f.Now
	})
}

// restart ends and replaces the task of slot 1 several times.
func (f *fixture) restart(times uint64, every time.Duration, state swarm.TaskState) (last string) {
	last = "web1"
	for i := range times {
		f.pass(every)
		f.end(last, state, "exit 3")
		t := newTask(f.NewID(), 1)
		t.Attempt, last = i+1, t.ID
		f.Put(t)
	}
	return last
}

func (f *fixture) update(state swarm.UpdateState) {
	f.web(func(s *cluster.Service) { s.UpdateStatus = &swarm.UpdateStatus{State: state} })
}

func (f *fixture) runs(results ...cluster.RunResult) {
	f.web(func(s *cluster.Service) {
		s.Schedule = &cluster.ScheduleStatus{Next: f.Now}
		for i, r := range results {
			s.Schedule.Runs = append(s.Schedule.Runs, cluster.JobRun{Run: uint64(i + 1), Result: r})
		}
	})
}

// expect checks that exactly the wanted rules hold. A wanted text may be cut short.
func (f *fixture) expect(want ...string) {
	f.Helper()
	var got []string
	snap := f.Store.Snapshot()
	w := NewWorld(snap, f.Now, f.signals)
	for _, rule := range All(snap) {
		for _, v := range rule.Check(w) {
			if v.Holds {
				got = append(got, describe(rule, v))
			}
		}
	}

	if !slices.EqualFunc(got, want, strings.HasPrefix) {
		f.Errorf("got %q, want %q", got, want)
	}
}

func TestAlertNamesWhyARunningServiceIsUnreachable(t *testing.T) {
	f := newFixture(t)
	f.Put(&cluster.Edge{Enabled: true})
	f.web(func(s *cluster.Service) { s.Spec.Labels = map[string]string{"shoal.http": "a.test=80"} })
	for _, id := range []string{"web1", "web2"} {
		plantest.Change(f.Swarm, id, func(t *cluster.Task) { t.Sockets = &cluster.Sockets{} })
	}

	f.pass(time.Hour)
	f.expect("service-down: is unreachable: shoal.http names port 80, but nothing listens on it")
}

func describe(rule Rule, v Verdict) string {
	text := rule.Spec.Name
	if v.Critical {
		text += "!"
	}
	if v.Wait > 0 {
		text += " after " + v.Wait.String()
	}
	return text + ": " + v.What + ": " + v.Why
}

func TestMissingTasks(t *testing.T) {
	f := newFixture(t)
	f.expect()

	f.end("web2", swarm.TaskStateFailed, "exit 3")
	f.expect("service-short: has 1 of 2 tasks: web.2 failed on host-a: exit 3")
	f.end("web1", swarm.TaskStateRejected, "no such image")
	f.expect("service-down: has 0 of 2 tasks: web.1 failed on host-a: no such image")

	f.update(swarm.UpdateStateUpdating)
	f.expect("service-down after 5m0s")
	f.web(func(s *cluster.Service) { s.Spec.Labels = map[string]string{cluster.LabelAlert: "Off"} })
	f.expect()
}

func TestTasksThatAreMissingOnPurpose(t *testing.T) {
	f := newFixture(t)
	f.end("web2", swarm.TaskStateComplete, "")
	f.expect()

	plantest.Change(f.Swarm, f.restart(9, time.Minute, swarm.TaskStateComplete), func(t *cluster.Task) {
		t.Spec.RestartPolicy = &swarm.RestartPolicy{Delay: new(time.Hour)}
		t.Status.State, t.StartAt = swarm.TaskStateReady, f.Now.Add(time.Hour)
	})
	f.expect()
	f.pass(2 * time.Hour)
	f.expect("service-down: has 0 of 1 tasks")

	f.web(func(s *cluster.Service) { *s.Spec.Mode.Replicated.Replicas = 0 })
	f.expect()
}

func TestGlobalService(t *testing.T) {
	f := newFixture(t)
	f.Node("b")
	f.web(func(s *cluster.Service) { s.Spec.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}} })
	for id, node := range map[string]string{"web1": "a", "web2": "b"} {
		plantest.Change(f.Swarm, id, func(t *cluster.Task) { t.Global, t.Slot, t.NodeID = true, 0, node })
	}
	f.pass(time.Hour)

	f.end("web2", swarm.TaskStateShutdown, "")
	f.expect()
	f.end("web2", swarm.TaskStateFailed, "exit 3")
	f.expect("service-short: has 1 of 2 tasks: web failed on host-b: exit 3")
	plantest.Change(f.Swarm, "b", func(n *cluster.Node) { n.Spec.Availability = swarm.NodeAvailabilityDrain })
	f.expect()
}

func TestLongUpdateIsNoShortageUntilItSticks(t *testing.T) {
	f := newFixture(t)
	f.update(swarm.UpdateStateUpdating)
	f.pass(time.Hour)

	next := newTask("next", 1)
	next.Status.State = swarm.TaskStatePreparing
	f.end("web1", swarm.TaskStateShutdown, "")
	f.Put(next)
	f.expect()
	f.pass(deployGrace + time.Minute)
	f.expect("service-short: has 1 of 2 tasks: web.1 is still preparing")
}

func TestRestarts(t *testing.T) {
	f := newFixture(t)
	f.restart(4, time.Minute, swarm.TaskStateFailed)
	f.expect()

	f = newFixture(t)
	f.restart(9, time.Hour, swarm.TaskStateFailed)
	f.expect()

	f = newFixture(t)
	f.restart(5, time.Minute, swarm.TaskStateFailed)
	f.expect("task-restarts: keeps restarting: web.1 failed on host-a: exit 3")
	f.pass(status.RecentTime)
	f.expect()

	f = newFixture(t) // with a short history
	plantest.Change(f.Swarm, f.restart(1, time.Minute, swarm.TaskStateFailed), func(t *cluster.Task) { t.Attempt = 9 })
	f.expect("task-restarts after 10m0s")
}

func TestUpdatesAndRuns(t *testing.T) {
	f := newFixture(t)
	f.update(swarm.UpdateStatePaused)
	f.expect("update-failed: has a paused update")
	f.update(swarm.UpdateStateRollbackCompleted)
	f.expect("update-failed: was rolled back")
	f.pass(2 * status.RollbackMemory)
	f.expect()
	f.web(func(s *cluster.Service) { s.PreviousSpec = &swarm.ServiceSpec{} }) // by hand
	f.expect()

	f.runs(cluster.RunFailed, cluster.RunRunning)
	f.expect("job-failed: failed in run 1")
	f.runs(cluster.RunSkipped)
	f.expect("job-failed: skipped a run")
	f.runs(cluster.RunComplete)
	f.expect()
}

func TestNodeDown(t *testing.T) {
	f := newFixture(t)
	f.node(func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
	f.expect("node-down: is down", "service-down: has 0 of 2 tasks: node host-a is down")
	f.node(func(n *cluster.Node) { n.Status.Message = cluster.NodeLeftMessage })
	f.expect("service-down")
	f.node(func(n *cluster.Node) { n.Status.Message, n.Spec.Availability = "", swarm.NodeAvailabilityDrain })
	f.expect("service-down")
}

func TestBrokenTunnelsMakeOneAlert(t *testing.T) {
	f := newFixture(t)
	for _, id := range []string{"b", "c"} {
		f.Node(id, func(n *cluster.Node) { n.BrokenTunnel = cluster.BrokenTunnel{Peer: "a", Fault: "open " + id} })
	}
	f.node(func(n *cluster.Node) { n.BrokenTunnel = cluster.BrokenTunnel{Peer: "b", Fault: "open b"} })
	f.expect("tunnel: loses traffic between host-a and host-b, between host-a and host-c: open b")

	f.node(func(n *cluster.Node) { n.Spec.Labels = map[string]string{cluster.LabelAlert: "off"} })
	f.expect()
}

func TestSignals(t *testing.T) {
	for want, change := range map[string]func(*fixture){
		"node-disk: has used 86 %":   func(f *fixture) { f.report.Limits.Disk = 0.86 },
		"node-disk: has used 88 %":   func(f *fixture) { f.report.Limits.Inodes = 0.88 },
		"node-disk!: has a read":     func(f *fixture) { f.report.Limits.DiskFault = usage.DiskReadOnly },
		"node-disk! after 20s: has":  func(f *fixture) { f.node(func(n *cluster.Node) { n.DiskFull = 91 }) },
		"node-memory: has used 97 %": func(f *fixture) { f.report.Limits.Memory = 0.97 },
		"certificate: has":           func(f *fixture) { f.pass(84 * day) },
		"task-memory: has a task at": func(f *fixture) { f.report.Services["web"] = usage.Row{usage.LimitPeak: 0.96} },
		"clock: has a clock that is 1m0s off": func(f *fixture) {
			f.signals.ClockOffsets = map[string]time.Duration{"a": -time.Minute}
		},
		"task-killed: ran out of memory: the kernel killed web.1 on n": func(f *fixture) {
			f.report.Kills = []usage.Kill{{Subject: usage.Subject{ServiceID: "web", Name: "web.1", Node: "n"}}}
		},
		"managers!: is a manager and cannot be reached: 2 of 3": func(f *fixture) {
			f.signals.Voters = map[string]bool{"a": false, "b": true, "c": true}
		},
		"managers: is a manager and cannot be reached: 4 of 5": func(f *fixture) {
			f.signals.Voters = map[string]bool{"a": false, "b": true, "c": true, "d": true, "e": true}
		},
	} {
		f := newFixture(t)
		change(f)
		f.expect(want)
	}
}

func TestCertificates(t *testing.T) {
	f := newFixture(t)
	f.report.Limits.NotAfter = f.Now.Add(time.Hour) // short-lived, and half over
	f.Put(&cluster.Edge{Enabled: true})
	f.Put(&cluster.Certificate{ID: "shop.example.org", Pair: httproute.KeyPair{Chain: "x"}, NotAfter: f.Now.Add(day)})
	f.expect()

	f.web(func(s *cluster.Service) { s.Spec.Labels = map[string]string{"shoal.http": "shop.example.org=80"} })
	f.expect("site-certificate: is valid only until 2030-01-02 01:00 UTC")
}

func TestFirstCertificateFails(t *testing.T) {
	f := newFixture(t)
	f.web(func(s *cluster.Service) { s.Spec.Labels = map[string]string{"shoal.http": "shop.example.org=80"} })
	f.Put(&cluster.Edge{Enabled: true}, &cluster.Certificate{ID: "shop.example.org", Problem: "no such host"})
	f.expect("site-certificate: cannot be obtained: no such host")
}

func TestUserRules(t *testing.T) {
	f := newFixture(t)
	f.report.Node[usage.Memory] = 3 << 30
	for _, spec := range []cluster.AlertRuleSpec{
		{Name: "big", Node: "*", Above: "memory=2G"},
		{Name: "busy", Service: "W*", Above: "cpu=1.5"},
		{Name: "few", Service: "web", Below: "tasks=3"},
		{Name: "other", Service: "db", Above: "cpu=0"},
	} {
		f.Put(&cluster.AlertRule{Spec: spec})
	}
	f.expect("big: has memory above 2GiB: measured: 3GiB", "busy: has cpu above 1.5: measured: 2", "few: has tasks")

	f.Node("silent")
	plantest.Change(f.Swarm, "web2", func(t *cluster.Task) { t.NodeID = "silent" })
	f.expect("big", "busy")
}

var conditions = map[string]string{
	" CPU = 0.5 ":     "cpu above 0.5",
	"memory=1.5 gb":   "memory above 1.5GiB",
	"sent=10MiB/s":    "sent above 10MiB/s",
	"limit-peak=80 %": "limit_peak above 80 %",
	"limit_peak=80":   "takes a share",
	"cpu=80%":         "takes a number of cores",
	"cpu=1,5":         "takes a number of cores",
	"cpu=NaN":         "takes a number of cores",
	"cpu=-1":          "takes a number of cores",
	"memory=90%":      "takes a size",
	"cpu>1":           "give MEASURE=VALUE",
	"disk=1G":         `services have no measure "disk"`,
}

func TestConditions(t *testing.T) {
	for text, want := range conditions {
		rule, err := userRule(cluster.AlertRuleSpec{Service: "*", Above: text})
		if got := fmt.Sprint(rule.Condition, err); !strings.Contains(got, want) {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func FuzzCondition(f *testing.F) {
	for text := range conditions {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var th threshold
		if th.parse(usage.Services, text) != nil {
			return
		}
		if v := th.judge(th.limit); v.Holds || !v.Known() {
			t.Errorf("at its limit, %q gives %+v", text, v)
		}
	})
}

func TestBuiltInRulesAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/alerts.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range builtIns() {
		if !strings.Contains(string(page), "\n| `"+r.Spec.Name+"` |") {
			t.Errorf("docs/reference/alerts.md has no row for rule %s", r.Spec.Name)
		}
	}
}

// BenchmarkCheck checks all built-in rules on 1,000 services of 100 tasks each.
func BenchmarkCheck(b *testing.B) {
	f := newFixture(b)
	for range 1000 {
		id := f.Service(f.NewID(), 100).ID
		var tasks []cluster.Object
		for slot := range 100 {
			t := newTask(f.NewID(), slot+1)
			t.ServiceID = id
			tasks = append(tasks, t)
		}
		f.Put(tasks...)
	}

	for b.Loop() {
		f.expect()
	}
}
