package status_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/monitor/status"
)

// site is a swarm with the edge, one node, and the routed service web, which has two replicas and no tasks yet.
type site struct{ *plantest.Swarm }

func newSite(t *testing.T) site {
	s := site{plantest.New(t)}
	s.Store.SetClock(func() time.Time { return s.Now })
	s.Put(&cluster.Edge{Enabled: true})
	s.Node("a", func(n *cluster.Node) { n.Description.Platform = swarm.Platform{OS: "linux", Architecture: "x86_64"} })
	s.Service("web", 2, func(web *cluster.Service) { web.Spec.Labels = map[string]string{"shoal.http": "a.test=80"} })
	return s
}

func (s site) web() *cluster.Service { return plantest.Get[*cluster.Service](s.Swarm, "web") }

func (s site) change(change func(*cluster.Service)) { plantest.Change(s.Swarm, "web", change) }

func (s site) setImage(image string) {
	s.change(func(web *cluster.Service) { web.Spec.TaskTemplate.ContainerSpec.Image = image })
}

// addTask adds the newest task of a slot, with the service's current spec.
func (s site) addTask(slot int, state swarm.TaskState, changes ...func(*cluster.Task)) {
	s.Now = s.Now.Add(time.Second)
	t := &cluster.Task{ServiceName: "web", SpecVersion: s.web().Version.Index}
	t.ID, t.ServiceID, t.NodeID, t.Slot = s.NewID(), "web", "a", slot
	t.Spec, t.DesiredState, t.Status.State = s.web().Spec.TaskTemplate, swarm.TaskStateRunning, state
	if t.Ended() {
		t.DesiredState, t.EndedAt = swarm.TaskStateShutdown, s.Now
	}

	for _, change := range changes {
		change(t)
	}
	s.Put(t)
}

// expect compares the beginning of each finding, which it writes as "KIND: MESSAGE".
func (s site) expect(want ...string) {
	s.Helper()
	var got []string
	for _, f := range status.Diagnose(s.Store.Snapshot(), s.web(), s.Now) {
		line := fmt.Sprintf("%s: %s", f.Kind, f)
		if f.IsOutdated {
			line = "outdated " + line
		}
		got = append(got, line)
	}

	if !slices.EqualFunc(got, want, strings.HasPrefix) {
		s.Errorf("got the findings %q, want %q", got, want)
	}
}

func (s site) expectDown(want bool) {
	s.Helper()
	if got := s.assess(status.Signals{}).LacksServer(); got != want {
		s.Errorf("LacksServer is %t, want %t", got, want)
	}
}

func (s site) expectState(want status.State) {
	s.Helper()
	patience := status.Patience{Exits: status.DeployExits}
	if got := status.Judge(status.FromRecords(s.Store.Snapshot(), s.web()), s.Now, patience); got.State != want {
		s.Errorf("got the verdict %+v, want %s", got, want)
	}
}

func deploySafely(web *cluster.Service) {
	web.Spec.Labels[cluster.LabelCompatMode] = "compose"
}

func listensOn(address string) func(*cluster.Task) {
	return func(t *cluster.Task) {
		t.Sockets = &cluster.Sockets{Listening: []netip.AddrPort{netip.MustParseAddrPort(address)}}
	}
}

func hasError(message string) func(*cluster.Task) {
	return func(t *cluster.Task) { t.Status.Err = message }
}

func hasFinding(kind cluster.FindingKind, message string) func(*cluster.Task) {
	return func(t *cluster.Task) { t.Finding = &cluster.Finding{Kind: kind, Message: message} }
}

func TestStartingIsNoFindingUntilItTakesLong(t *testing.T) {
	s := newSite(t)
	s.addTask(1, swarm.TaskStateRunning, listensOn("0.0.0.0:80"))
	s.addTask(2, swarm.TaskStatePreparing)
	s.expect()
	s.expectDown(false)

	s.Now = s.Now.Add(time.Hour)
	s.expect("waiting: web.2 is still preparing")
}

func TestFindingsAreMergedAndRanked(t *testing.T) {
	s := newSite(t)
	s.addTask(1, swarm.TaskStateFailed, hasError("exit 3"))
	s.addTask(2, swarm.TaskStateFailed, hasError("exit 3"))
	s.expect("exit: web.1 failed on host-a: exit 3")
	s.expectDown(true)

	s.addTask(2, swarm.TaskStateStarting, hasFinding(cluster.FindingHealthCheck, "curl: not found"))
	s.expect("health-check: curl: not found", "exit: web.1")
}

func TestRunningTasksMustServeTheirPorts(t *testing.T) {
	s := newSite(t)
	s.addTask(1, swarm.TaskStateRunning, listensOn("127.0.0.1:80"))
	s.expect("loopback: listens on 127.0.0.1:80")
	s.expectDown(true)

	// A published port may be idle on purpose.
	s.change(func(web *cluster.Service) {
		delete(web.Spec.Labels, "shoal.http")
		web.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 81}}}
	})
	s.expect("idle-port: publishes container port 81")
	s.expectDown(false)

	s.change(func(web *cluster.Service) { web.Spec.Labels = map[string]string{cluster.LabelReadyPort: "false"} })
	s.expect()
}

func TestPlatformFindingNeedsAllNodesToDiffer(t *testing.T) {
	s, arm := newSite(t), swarm.Platform{OS: "linux", Architecture: "arm64"}
	s.change(func(web *cluster.Service) {
		web.Spec.TaskTemplate.Placement = &swarm.Placement{Platforms: []swarm.Platform{arm}}
	})
	s.addTask(1, swarm.TaskStatePending, hasError("no suitable node"))
	s.expect("platform: has an image for linux/arm64, but the nodes run linux/amd64")

	s.Node("b", func(n *cluster.Node) { n.Description.Platform, n.Status.State = arm, swarm.NodeStateDown })
	s.expect("scheduling: no suitable node")
}

func TestLostNodeTakesTheServiceDown(t *testing.T) {
	s := newSite(t)
	s.addTask(1, swarm.TaskStateRunning)
	plantest.Change(s.Swarm, "a", func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
	s.expect("node-down: node host-a is down")
	s.expectDown(true)
}

func TestFindingsOfOtherSpecsAreMarked(t *testing.T) {
	s := newSite(t)
	s.addTask(1, swarm.TaskStateFailed, hasFinding(cluster.FindingNoUser, "first mistake"))
	s.setImage("second")
	s.expect("outdated no-user: first mistake")

	s.addTask(1, swarm.TaskStateFailed, hasFinding(cluster.FindingNoProgram, "second mistake"))
	s.setImage("good")
	s.change(func(web *cluster.Service) {
		web.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStateRollbackCompleted}
	})
	s.addTask(1, swarm.TaskStateRunning)
	s.expect("outdated no-program: before the rollback: second mistake")

	s.Now = s.Now.Add(2 * status.RollbackMemory)
	s.expect()
}

func TestServerIsNotDoneWhenItExitsWithZero(t *testing.T) {
	s := newSite(t)
	s.change(func(web *cluster.Service) {
		web.Spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionOnFailure}
	})
	s.addTask(1, swarm.TaskStateComplete)
	s.addTask(2, swarm.TaskStateComplete)
	s.expectState(status.Up)
	s.expect("exit: web.1 exited on host-a with code 0; it has a route")

	s.change(deploySafely)
	s.expectState(status.Failed)
	s.expectDown(true)
}

func TestFailedRunIsShownUntilOneCompletes(t *testing.T) {
	s := newSite(t)
	s.change(func(web *cluster.Service) {
		runs := []cluster.JobRun{{Run: 1, Result: cluster.RunFailed, Reason: "exit 3"}, {Run: 2}}
		web.Schedule = &cluster.ScheduleStatus{Runs: runs}
	})
	s.expect("failed-run: its last run (number 1) failed: exit 3")

	s.change(func(web *cluster.Service) { web.Schedule.Runs[1].Result = cluster.RunComplete })
	s.expect()
}

func TestMissingCertificateIsNoCauseOfAnOutage(t *testing.T) {
	s := newSite(t)
	s.Put(&cluster.Certificate{ID: "a.test", Problem: "the name is not in DNS"})
	s.expect("certificate: has no certificate for a.test: the name is not in DNS")
	if got := status.DescribeCause(s.Store.Snapshot(), s.web(), s.Now); got != "" {
		t.Errorf("got the cause %q, want none", got)
	}
}

func TestNewServiceFailsAtItsFirstReadyTimeout(t *testing.T) {
	s := newSite(t)
	s.addTask(1, swarm.TaskStateFailed, hasFinding(cluster.FindingLoopback, "listens on 127.0.0.1:80"),
		func(t *cluster.Task) { t.EndedAt = s.Now.Add(cluster.DefaultReadyTimeout + time.Second) })
	s.addTask(1, swarm.TaskStateStarting)
	s.expectState(status.Starting)

	s.change(deploySafely)
	s.expectState(status.Failed)

	s.addTask(1, swarm.TaskStateRunning, func(t *cluster.Task) { t.RunningAt = s.Now })
	s.expectState(status.Starting)
}

func TestCrashesSoonAfterADeployNameItsRevision(t *testing.T) {
	s := newSite(t)
	s.change(func(web *cluster.Service) { web.Spec.Labels[cluster.LabelStack] = "shop" })
	stack := &cluster.Stack{Outcomes: []cluster.Outcome{{Number: 7, LiveAt: s.Now, Changed: []string{"web"}}}}
	stack.ID = "shop"
	s.Put(stack)

	s.addTask(1, swarm.TaskStateFailed, hasError("exit 1"))
	const advice = "it crashes since revision 7 changed it; to go back, run: shoal stack rollback shop"
	s.expect("exit: ", "new-crash: "+advice)
	if got := status.DescribeCause(s.Store.Snapshot(), s.web(), s.Now); !strings.HasSuffix(got, advice) {
		t.Errorf("got the alert's cause %q, want the advice at its end", got)
	}

	revision := &cluster.Config{}
	revision.ID = "sixth"
	data := &cluster.Volume{
		Home:        "home",
		Checkpoints: []cluster.Checkpoint{{ID: "c", Stack: "shop", Node: "home", RevisionID: "sixth", Before: 7, IsTaken: true}},
		Reports:     map[string]cluster.VolumeReport{"home": {Checkpoints: []cluster.CheckpointReport{{ID: "c", At: s.Now}}}},
	}
	data.ID = "data"
	s.Put(revision, data)
	s.expect("exit: ", "new-crash: "+advice+" (if it has migrated the data, add --with-data --before 7)")

	next := *s.Store.Snapshot().StackOf(s.web())
	next.Outcomes = []cluster.Outcome{{Number: 8, LiveAt: s.Now, Changed: []string{"web"}}}
	s.Put(&next)
	if got := status.DescribeCause(s.Store.Snapshot(), s.web(), s.Now); !strings.HasSuffix(got, "rollback shop") {
		t.Errorf("got the cause %q, want a plain rollback, because revision 8 has taken no checkpoint", got)
	}

	s.Now = s.Now.Add(2 * time.Hour)
	s.expect("exit: ")
}

func TestACrashAfterAChangedVariableGetsNoRollbackAsAdvice(t *testing.T) {
	s := newSite(t)
	s.change(func(web *cluster.Service) { web.Spec.Labels[cluster.LabelStack] = "shop" })
	s.Put(&cluster.Stack{ID: "shop", Outcomes: []cluster.Outcome{{Number: 2, LiveAt: s.Now, Changed: []string{"web"}}}})
	s.addTask(1, swarm.TaskStateFailed, hasError("exit 1"))

	id := cluster.VariableID{File: cluster.DotEnv, Name: "WORKERS"}
	stored := cluster.VariableSet{Number: 2, Variables: []cluster.Variable{{VariableID: id, ChangedIn: 2}}}
	s.Put(&cluster.Variables{Stack: "shop", VariableSet: stored})

	putRevision := func(number int, file string) {
		revision := cluster.Revision{
			Files:     []cluster.File{{Name: "compose.yaml", Text: file}},
			Variables: &cluster.VariableUse{Number: uint64(number), Stored: []cluster.VariableID{id}},
		}
		spec, _, err := revision.Config("shop", number)
		if err != nil {
			t.Fatal(err)
		}

		config := &cluster.Config{}
		if old, exists := s.Store.Snapshot().ConfigByName(spec.Name); exists {
			config = cluster.ShallowCopy(old)
		}
		config.ID, config.Spec = spec.Name, spec
		s.Put(config)
	}

	const crash = "new-crash: it crashes since revision 2 changed it; to go back, "
	putRevision(1, "first")
	putRevision(2, "first")
	s.expect("exit: ", crash+"store the earlier value of WORKERS, which a rollback would not do")

	putRevision(2, "second")
	s.expect("exit: ", crash+"run: shoal stack rollback shop; that keeps the new value of WORKERS")
}

func TestAKilledTaskIsReportedUntilTheServiceHasInit(t *testing.T) {
	s := newSite(t)
	s.change(deploySafely)
	s.addTask(1, swarm.TaskStateShutdown, hasFinding(cluster.FindingKilled, "a task ignored SIGTERM"))
	s.addTask(1, swarm.TaskStateRunning)
	s.expect("killed: a task ignored SIGTERM")
	s.expectDown(false)

	s.change(func(web *cluster.Service) { web.Spec.TaskTemplate.ContainerSpec.Init = new(true) })
	s.addTask(1, swarm.TaskStateRunning)
	s.expect()
}

func TestAKilledTaskIsReportedUntilTheCommandChanges(t *testing.T) {
	s := newSite(t)
	s.change(deploySafely)
	s.addTask(1, swarm.TaskStateShutdown, hasFinding(cluster.FindingKilled, "sh did not pass SIGTERM on"))
	s.addTask(1, swarm.TaskStateRunning)
	s.expect("killed: sh did not pass")

	s.change(func(web *cluster.Service) { web.Spec.TaskTemplate.ContainerSpec.Args = []string{"exec redis-server"} })
	s.addTask(1, swarm.TaskStateRunning)
	s.expect()
}

func TestAnIdlePublishedPortShowsInTheStanding(t *testing.T) {
	for socket, want := range map[string]bool{"0.0.0.0:80": false, "0.0.0.0:81": true} {
		s := newSite(t)
		s.change(func(web *cluster.Service) {
			web.Spec.Labels = nil
			web.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80}}}
		})
		s.addTask(1, swarm.TaskStateRunning, listensOn(socket))

		if got := status.JudgeStanding(s.Store.Snapshot(), s.web(), s.Now, status.ForPeople).HasIdlePort; got != want {
			t.Errorf("%s: got %t, want %t", socket, got, want)
		}
	}
}

func TestAnEarlyPassDoesNotReplaceTheMonitorPeriod(t *testing.T) {
	for interval, want := range map[time.Duration]status.State{time.Second: status.Up, time.Minute: status.Starting} {
		s := newSite(t)
		s.change(deploySafely)
		s.change(func(web *cluster.Service) {
			check := &container.HealthConfig{Test: []string{"CMD", "true"}, Interval: interval}
			web.Spec.TaskTemplate.ContainerSpec.Healthcheck = check
		})
		for slot := range 2 {
			s.addTask(slot+1, swarm.TaskStateRunning, func(t *cluster.Task) { t.RunningAt = s.Now })
		}

		s.expectState(want)
		s.Now = s.Now.Add(status.DefaultMonitorPeriod)
		s.expectState(status.Up)
	}
}
