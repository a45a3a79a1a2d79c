package status_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/status"
)

func (s site) assess(signals status.Signals) status.Assessment {
	return status.Assess(s.Store.Snapshot(), s.web(), s.Now, signals, status.ForPeople)
}

// expectVerdict compares the beginning of the verdict, which it writes as "HEALTH, STATE: PROBLEM: CAUSE".
func (s site) expectVerdict(signals status.Signals, want string) {
	s.Helper()
	v := s.assess(signals).Verdict
	got := strings.TrimSuffix(fmt.Sprintf("%s, %s: %s", v.Health, v.State, v.DescribeProblem()), ": ")
	if got != want && (v.Problem == "" || !strings.HasPrefix(got, want)) {
		s.Errorf("got the verdict %q, want %q", got, want)
	}
}

func (s site) expectPlainVerdict(want string) {
	s.Helper()
	s.expectVerdict(status.Signals{}, want)
}

func newSingleSite(t *testing.T) site {
	s := newSite(t)
	s.change(func(web *cluster.Service) { web.Spec.Mode.Replicated.Replicas = new(uint64(1)) })
	return s
}

// runsNow marks a task as one that has come up at once.
func (s site) runsNow(t *cluster.Task) { t.RunningAt = s.Now }

// addStartingTask adds a task whose container has just started, and on whose port nothing listens.
func (s site) addStartingTask() {
	s.addTask(1, swarm.TaskStateStarting, hasFinding(cluster.FindingNotListening, "nothing listens"),
		func(t *cluster.Task) { t.Status.Timestamp = s.Now })
}

// fallAsleep stops the first replica, and returns the ID of its prepared task.
func (s site) fallAsleep(stopped ...func(*cluster.Task)) (prepared string) {
	s.addTask(1, swarm.TaskStateShutdown, append(stopped, s.runsNow)...)
	s.addTask(1, swarm.TaskStateReady, func(t *cluster.Task) { t.DesiredState, prepared = swarm.TaskStateReady, t.ID })
	s.setSleep(func(*sleep.State) {})
	s.Now = s.Now.Add(time.Minute)
	return prepared
}

func (s site) setSleep(change func(*sleep.State)) {
	web := cluster.ShallowCopy(s.web())
	web.Sleep = &sleep.State{Phase: sleep.Asleep, Since: s.Now, SpecVersion: web.Version.Index}
	change(web.Sleep)

	_, err := s.Store.Update(s.Context(), func(tx *store.Tx) error {
		tx.Write(store.PutState(web))
		return nil
	})
	if err != nil {
		s.Fatal(err)
	}
}

func TestASoundStartHasNoFinding(t *testing.T) {
	s := newSingleSite(t)
	s.addStartingTask()
	s.Now = s.Now.Add(25 * time.Second)
	s.expect()
	s.expectPlainVerdict("pending, starting")
	s.expectDown(true) // scripts wait for `status` to succeed
	if early := status.ListEarlyFindings(s.Store.Snapshot(), s.web(), s.Now); len(early) != 1 {
		t.Errorf("got the early findings %v, want one", early)
	}

	s.Now = s.Now.Add(5 * time.Second)
	s.expect("not-listening: nothing listens")
	s.expectPlainVerdict("down, down: has 0 of 1 tasks: nothing listens")
}

func TestAPortOnAnAddressThatNoNodeHas(t *testing.T) {
	s := newSingleSite(t)
	s.change(func(web *cluster.Service) {
		web.Spec.Labels[cluster.LabelPublishAddress+".8080"] = "192.0.2.1"
		web.Endpoint.Ports = []swarm.PortConfig{{Protocol: "tcp", TargetPort: 80, PublishedPort: 8080}}
	})
	s.addTask(1, swarm.TaskStateRunning, s.runsNow)
	s.Now = s.Now.Add(time.Hour)
	setAddress := func(address string) {
		plantest.Change(s.Swarm, "a", func(n *cluster.Node) { n.Addrs = []netip.Addr{netip.MustParseAddr(address)} })
	}

	setAddress("192.0.2.1")
	s.expectPlainVerdict("ok, up")

	const problem = "publishes port 8080 on 192.0.2.1, which no node has"
	setAddress("192.0.2.2")
	s.expectPlainVerdict("degraded, degraded: " + problem) // its route still works

	s.change(func(web *cluster.Service) { delete(web.Spec.Labels, "shoal.http") })
	s.expectPlainVerdict("down, down: " + problem)
	s.expectDown(true)

	s.change(func(web *cluster.Service) {
		web.Endpoint.Ports = append(web.Endpoint.Ports, swarm.PortConfig{Protocol: "tcp", PublishedPort: 8081})
	})
	s.expectPlainVerdict("degraded, degraded: " + problem)
}

func TestATaskFromABackupDoesNotCountAsRunning(t *testing.T) {
	s := newSingleSite(t)
	s.addTask(1, swarm.TaskStateRunning, s.runsNow)
	s.Now = s.Now.Add(time.Hour)
	s.expectPlainVerdict("ok, up")

	plantest.Change(s.Swarm, "a", func(n *cluster.Node) { n.Status.Message = cluster.NodeUnheardMessage })
	s.expect()
	s.expectPlainVerdict("pending, starting")
	s.expectDown(true)
}

func TestAnUnhealthyTaskDoesNotServe(t *testing.T) {
	s := newSite(t)
	s.addTask(1, swarm.TaskStateRunning, s.runsNow, func(t *cluster.Task) {
		t.Finding = &cluster.Finding{Kind: cluster.FindingHealthCheck, Message: "fails its check", IsOverdue: true}
	})
	s.addTask(2, swarm.TaskStateRunning, s.runsNow)
	s.expectPlainVerdict("degraded, degraded: has 1 of 2 tasks: fails its check")
}

func TestAPausedTaskDoesNotServe(t *testing.T) {
	s := newSite(t)
	s.addTask(1, swarm.TaskStateRunning, s.runsNow, hasFinding(cluster.FindingPaused, "is paused"))
	s.addTask(2, swarm.TaskStateRunning, s.runsNow)
	s.expectPlainVerdict("degraded, degraded: has 1 of 2 tasks: web.1 is paused: run 'shoal unpause web.1'")

	s.addTask(2, swarm.TaskStateRunning, s.runsNow, hasFinding(cluster.FindingPaused, "is paused"))
	s.expect("paused: web.1 is paused", "paused: web.2 is paused")
	s.expectPlainVerdict("down, down: has 0 of 2 tasks")
	s.expectDown(true)
}

func TestASlowProgramGetsTwiceItsLastStart(t *testing.T) {
	s := newSingleSite(t)
	s.addTask(1, swarm.TaskStateShutdown, func(t *cluster.Task) { t.RunningAt = s.Now.Add(100 * time.Second) })
	s.Now = s.Now.Add(time.Hour)
	s.addStartingTask()

	s.Now = s.Now.Add(3 * time.Minute)
	s.expect()
	s.expectPlainVerdict("pending, starting")

	s.Now = s.Now.Add(20 * time.Second)
	s.expectPlainVerdict("down, down: has 0 of 1 tasks: nothing listens")
}

func TestARunningTaskMayHaveYetToListenInTheModeSwarm(t *testing.T) {
	s := newSingleSite(t)
	s.addTask(1, swarm.TaskStateRunning, s.runsNow, func(t *cluster.Task) { t.Sockets = &cluster.Sockets{} })
	s.expect()
	s.expectPlainVerdict("pending, starting")

	s.Now = s.Now.Add(30 * time.Second)
	s.expectPlainVerdict("down, down: is unreachable: shoal.http names port 80, but nothing listens on it")
}

func TestAServiceIsFailingWhileMostOfItsRequestsFail(t *testing.T) {
	s := newSingleSite(t)
	s.addTask(1, swarm.TaskStateRunning, s.runsNow)
	version := cluster.TemplateVersion(&s.web().Spec.TaskTemplate)
	count := func(version string, failed, passed uint64) (signals status.Signals) {
		signals.Requests.Add("web", version, usage.Requests{Statuses: [5]uint64{1: passed, 4: failed}})
		return signals
	}

	s.expectVerdict(count(version, 20, 5), "down, failing: fails 80 % of its requests: 20 of 25 in the last minute")
	s.expectVerdict(count(version, 19, 0), "ok, up")
	s.expectVerdict(count(version, 50, 50), "ok, up")
	s.expectVerdict(count("replaced", 99, 0), "ok, up")

	// The edge answers by itself while no task runs, and while all of them fail its health check.
	s.expectVerdict(count("", 99, 0), "ok, up")
	s.Now = s.Now.Add(2 * time.Minute)
	s.expectVerdict(count("", 99, 0), "down, failing")

	s.change(func(web *cluster.Service) { web.Spec.Labels[cluster.LabelStack] = "shop" })
	s.Put(&cluster.Maintenance{ID: "shop", IsOn: true})
	s.expectVerdict(count("", 99, 0), "ok, in maintenance")
	s.expectVerdict(count(version, 99, 0), "down, failing")
}

func TestOnlyAServiceThatCanWakeIsAsleep(t *testing.T) {
	s := newSingleSite(t)
	prepared := s.fallAsleep()
	s.expectPlainVerdict("ok, asleep")
	s.expectDown(false)

	lost := status.Signals{LostVolumes: map[string]string{"web": "volume data has vanished from host-a"}}
	s.expectVerdict(lost, "down, down: cannot wake: volume data has vanished from host-a")

	s.setSleep(func(state *sleep.State) { state.Shortage = "node host-a cannot spare the memory" })
	s.expectPlainVerdict("down, down: cannot wake: node host-a cannot spare the memory")
	s.expect("waiting: it cannot wake: node host-a cannot")
	s.expectDown(true)

	s.setSleep(func(state *sleep.State) { state.Phase = sleep.Waking })
	s.expectPlainVerdict("pending, waking")
	s.expectDown(false)

	s.setSleep(func(*sleep.State) {})
	plantest.Change(s.Swarm, "a", func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
	s.expectPlainVerdict("down, down: cannot wake: node host-a is down")

	// One replica is enough to answer.
	s.Node("b")
	s.change(func(web *cluster.Service) { web.Spec.Mode.Replicated.Replicas = new(uint64(2)) })
	s.addTask(2, swarm.TaskStateReady, func(t *cluster.Task) { t.DesiredState, t.NodeID = swarm.TaskStateReady, "b" })
	s.setSleep(func(*sleep.State) {})
	s.expectPlainVerdict("degraded, degraded: cannot wake all of its tasks: node host-a is down")

	plantest.Change(s.Swarm, prepared, func(t *cluster.Task) { t.NodeID = "b" })
	s.expectPlainVerdict("ok, asleep")
}

func TestASuccessorWaitsForTheRoomOfATaskThatFallsAsleep(t *testing.T) {
	s := newSingleSite(t)
	var old string
	s.addTask(1, swarm.TaskStateRunning, func(t *cluster.Task) { t.DesiredState, old = swarm.TaskStateShutdown, t.ID })
	s.addTask(1, swarm.TaskStatePending, hasError("no suitable node"), func(t *cluster.Task) {
		t.DesiredState, t.NodeID = swarm.TaskStateReady, ""
	})
	s.setSleep(func(*sleep.State) {})
	s.expectPlainVerdict("ok, falling asleep")

	plantest.Change(s.Swarm, old, func(t *cluster.Task) { t.Status.State, t.EndedAt = swarm.TaskStateShutdown, s.Now })
	s.expectPlainVerdict("ok, falling asleep")

	s.Now = s.Now.Add(5 * time.Second)
	s.expectPlainVerdict("down, down: cannot wake: no suitable node")
}

func TestASleepingServiceWaitsForItsVolumesMove(t *testing.T) {
	s := newSingleSite(t)
	plantest.Change(s.Swarm, s.fallAsleep(), func(t *cluster.Task) {
		t.NodeID, t.Status.State, t.Status.Err = "", swarm.TaskStatePending, "its volume is moving"
	})

	v := &cluster.Volume{Name: "data", Home: "a", Epoch: 1, Users: []cluster.VolumeUser{{Service: "web", Slot: 1}}}
	v.ID, v.Moving = "v", &cluster.VolumeMove{To: "a", Step: cluster.StepLast, Since: s.Now}
	s.Put(v)
	s.expectPlainVerdict("ok, asleep")

	s.Now = s.Now.Add(15 * time.Minute)
	s.expectPlainVerdict("down, down: cannot wake: it takes longer than planned")
}

func TestAKillAtFallingAsleepShowsThroughTheSleep(t *testing.T) {
	s := newSingleSite(t)
	s.fallAsleep(hasFinding(cluster.FindingKilled, "a task ignored SIGTERM"))
	s.Now = s.Now.Add(24 * time.Hour)
	s.expectPlainVerdict(
		"degraded, asleep: was killed as it fell asleep, and may have lost data: a task ignored SIGTERM")
	s.expect("killed: a task ignored SIGTERM")
	s.expectDown(false)
}

func TestTheVerdictOnAStack(t *testing.T) {
	for want, services := range map[string]string{
		"up":      "ok:done ok:up ok:stopped ok:scheduled",
		"stopped": "ok:done ok:stopped ok:scheduled",
		"asleep":  "ok:done ok:asleep ok:up",
		"waking":  "ok:up pending:waking",
		"down":    "ok:asleep degraded:restarting down:down pending:starting",
	} {
		var verdicts []shoalapi.Verdict
		for service := range strings.FieldsSeq(services) {
			health, state, _ := strings.Cut(service, ":")
			verdicts = append(verdicts, shoalapi.Verdict{Health: shoalapi.Health(health), State: state})
		}

		if got := status.Summarize(verdicts).State; got != want {
			t.Errorf("%s: got %s, want %s", services, got, want)
		}
	}
}

func TestAStackWithAnAwakeServiceIsOnlyPartlyAsleep(t *testing.T) {
	verdicts := []shoalapi.Verdict{
		{Health: shoalapi.HealthOK, State: "asleep"},
		{Health: shoalapi.HealthOK, State: "done"},
	}
	if got := status.Summarize(verdicts).State; got != "asleep" {
		t.Errorf("beside a finished migration: got %q, want asleep", got)
	}

	verdicts = append(verdicts, shoalapi.Verdict{Health: shoalapi.HealthOK, State: "up", Running: 1})
	if got := status.Summarize(verdicts).State; got != "partly asleep" {
		t.Errorf("beside a running service: got %q, want partly asleep", got)
	}
}

func TestABrokenTunnelDegradesTheServicesThatNeedIt(t *testing.T) {
	s := newSingleSite(t)
	s.Node("b")
	plantest.Change(s.Swarm, "a", func(n *cluster.Node) { n.BrokenTunnel.Peer = "b" })

	attach := func(t *cluster.Task) {
		t.NetworksAttachments = []swarm.NetworkAttachment{{Network: swarm.Network{ID: "n"}}}
	}
	s.addTask(1, swarm.TaskStateRunning, s.runsNow, attach)
	s.expectPlainVerdict("ok, up")

	s.addTask(1, swarm.TaskStateRunning, attach, func(t *cluster.Task) { t.ServiceID, t.NodeID = "db", "b" })
	s.expectPlainVerdict("degraded, degraded: loses traffic between host-a and host-b")
	s.expect("warning: loses traffic between host-a and host-b")
}
