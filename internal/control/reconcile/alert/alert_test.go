package alert

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// fixture has the nodes a and b, and the receiver ops.
type fixture struct{ *plantest.Swarm }

func newFixture(t testing.TB) fixture {
	f := fixture{plantest.New(t)}
	f.Store.SetClock(func() time.Time { return f.Now })
	f.Put(&cluster.Swarm{Level: cluster.Level}, &cluster.Receiver{ID: "ops"})
	f.Node("a")
	f.Node("b")
	return f
}

// pass plans now, and again after d.
func (f fixture) pass(d time.Duration) {
	f.Settle(Planner{})
	f.Now = f.Now.Add(d)
	f.Settle(Planner{})
}

func (f fixture) set(state swarm.NodeState, nodes ...string) {
	for _, id := range nodes {
		plantest.Change(f.Swarm, id, func(n *cluster.Node) { n.Status.State = state })
	}
}

func (f fixture) remove(o cluster.Object) {
	groups := []store.Group{{Changes: []store.Change{store.Delete(o)}}}
	if _, _, err := f.Store.Propose(f.Context(), groups); err != nil {
		f.Fatal(err)
	}
}

// deliver removes and returns the notices of a receiver.
func (f fixture) deliver(receiver string) []*cluster.Notice {
	queue := f.Store.Snapshot().Notices(receiver)
	for _, n := range queue {
		f.remove(n)
	}
	return queue
}

// expect delivers the notices of a receiver, and compares each with one of want.
func (f fixture) expect(receiver string, want ...string) {
	f.Helper()
	var got []string
	for _, n := range f.deliver(receiver) {
		var texts []string
		for _, a := range n.Alerts {
			texts = append(texts, cmp.Or(a.Outcome, a.What))
		}
		got = append(got, strings.Join(texts, ", "))
	}

	if !slices.Equal(got, want) {
		f.Errorf("%s got %q, want %q", receiver, got, want)
	}
}

func (f fixture) alerts() []cluster.AlertStatus { return f.Store.Snapshot().Alerts(f.Now, true).Alerts }

func (f fixture) setRule(spec cluster.AlertRuleSpec) {
	spec.Name = "node-down"
	if old, ok := store.Get[*cluster.AlertRule](f.Store.Snapshot(), spec.Name); ok {
		f.remove(old)
	}
	f.Put(&cluster.AlertRule{Spec: spec})
}

const down, ready = swarm.NodeStateDown, swarm.NodeStateReady

func TestLifecycle(t *testing.T) {
	f := newFixture(t)
	f.set(down, "a", "b")
	f.pass(59 * time.Second)
	f.expect("ops")
	f.pass(time.Second)
	f.expect("ops", "host-a is down, host-b is down")

	for range 3 {
		f.set(ready, "a")
		f.pass(59 * time.Second)
		f.set(down, "a")
		f.pass(time.Hour)
	}
	f.expect("ops")

	f.set(ready, "a")
	f.remove(plantest.Get[*cluster.Node](f.Swarm, "b"))
	f.pass(time.Minute)
	f.expect("ops", "host-b was removed", "host-a is up again")

	kept := len(f.alerts())
	f.pass(maxClearedAge + time.Second)
	if kept != 2 || len(f.alerts()) != 0 {
		t.Errorf("%d cleared alerts were kept, and these are left: %v", kept, f.alerts())
	}
}

func TestBriefProblemLeavesNoTrace(t *testing.T) {
	f := newFixture(t)
	f.set(down, "a")
	f.pass(interval)
	f.set(ready, "a")
	f.pass(interval)

	f.expect("ops")
	if len(f.alerts()) != 0 {
		t.Error(f.alerts())
	}
}

func TestMissingReportsClearNothing(t *testing.T) {
	f := newFixture(t)
	a := &cluster.Alert{AlertInfo: cluster.AlertInfo{ID: "1", Rule: "node-memory", FiredAt: f.Now}}
	a.Subject.ID = "a"
	f.Put(a)
	f.pass(time.Hour)

	if !f.alerts()[0].Firing() {
		t.Error(f.alerts())
	}
}

func TestSilence(t *testing.T) {
	f := newFixture(t)
	f.Put(&cluster.Silence{ID: "1", Spec: cluster.SilenceSpec{Node: "*-a"}, Until: f.Now.Add(time.Hour)})
	f.set(down, "a", "b")
	f.pass(time.Minute)
	f.expect("ops", "host-b is down")
	f.pass(time.Hour)
	f.expect("ops", "host-a is down")

	f.Put(&cluster.Silence{ID: "1", Spec: cluster.SilenceSpec{Rule: "*"}, Until: f.Now.Add(time.Hour)})
	f.set(ready, "a")
	f.pass(time.Minute)
	f.expect("ops", "host-a is up again")
}

func TestWhoIsNotified(t *testing.T) {
	f := newFixture(t)
	f.Put(&cluster.Receiver{ID: "pager", Spec: cluster.ReceiverSpec{Level: cluster.AlertCritical}},
		&cluster.Receiver{ID: "shop", Spec: cluster.ReceiverSpec{Stack: "shop"}})
	f.setRule(cluster.AlertRuleSpec{Level: cluster.AlertWarning})
	f.set(down, "a")
	f.pass(interval)
	f.expect("ops", "host-a is down")
	f.expect("pager")

	f.setRule(cluster.AlertRuleSpec{Level: cluster.AlertCritical})
	f.pass(interval)
	f.Put(&cluster.Receiver{ID: "late"})
	f.pass(interval)
	f.setRule(cluster.AlertRuleSpec{Off: true})
	f.pass(interval)
	for _, receiver := range []string{"ops", "pager", "late"} {
		f.expect(receiver, "host-a is down", "host-a is no longer watched by rule node-down")
	}

	f.Service("web", 1, func(s *cluster.Service) { s.Spec.Labels = map[string]string{cluster.LabelStack: "shop"} })
	f.pass(time.Hour)
	f.expect("shop", "web has 0 of 1 tasks")
}

func TestFailingReceiver(t *testing.T) {
	f := newFixture(t)
	failed := cluster.Delivery{Problem: "x"}
	f.Put(&cluster.Receiver{ID: "c", Spec: cluster.ReceiverSpec{Name: "chat"}, Delivery: failed})
	f.set(down, "a")
	f.pass(time.Minute)
	f.expect("ops", "host-a is down, receiver chat cannot be reached")

	first := f.Store.Snapshot().Notices("c")[0]
	f.pass(2 * noticeLifetime)
	if queue := f.Store.Snapshot().Notices("c"); len(queue) != 1 || queue[0].ID == first.ID {
		t.Errorf("the expired notice was not replaced: %v", queue)
	}

	for range maxQueuedNotices {
		f.set(ready, "a")
		f.pass(time.Minute)
		f.set(down, "a")
		f.pass(time.Minute)
	}
	if n := len(f.deliver("c")); n != maxQueuedNotices {
		t.Errorf("%d notices were queued", n)
	}
	f.pass(interval)
	f.expect("c", "host-a is down")
}

func TestExpiredNoticeIsRenewedDespiteAFullPlan(t *testing.T) {
	f := newFixture(t)
	f.set(down, "a")
	f.pass(time.Minute)
	for i := range maxChanges {
		f.Put(&cluster.Silence{ID: fmt.Sprint(i), Until: f.Now.Add(time.Hour)})
	}

	f.pass(2 * noticeLifetime)
	f.expect("ops", "host-a is down")
}

func TestFloodCrowdsOutNoOtherRule(t *testing.T) {
	f := newFixture(t)
	for i := range maxPerRule + 30 {
		f.Service(fmt.Sprint("s", i), 1)
	}
	f.pass(time.Hour)

	var told []string
	for _, n := range f.deliver("ops") {
		for _, a := range n.Alerts {
			told = append(told, a.What)
		}
	}
	if len(told) != maxPerRule+1 || told[maxPerRule] != "alert rule service-down has 30 more alerts than are listed" {
		t.Errorf("%d alerts: %q", len(told), told)
	}

	f.set(down, "a")
	f.pass(time.Minute)
	f.expect("ops", "host-a is down")
}

func TestTextFromNodesIsOneShortLine(t *testing.T) {
	f := newFixture(t)
	f.Node("c", func(n *cluster.Node) { n.Description.Hostname = "c\r\n\x1b[2J" + strings.Repeat("é", 999) })
	f.set(down, "c")
	f.pass(interval)

	if what := f.alerts()[0].What; !strings.HasPrefix(what, "c [2Jé") || len(what) > 300 {
		t.Errorf("%q", what)
	}
}

// Whatever happens, a second plan changes nothing, and a receiver hears of each start and then of its end.
func TestNoticesAlternate(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		f := newFixture(t)
		firing := false
		step := func(state swarm.NodeState, seconds int) {
			f.set(state, "a")
			f.Now = f.Now.Add(time.Duration(seconds) * time.Second)
			f.Plan(Planner{})
			if again, _, _ := f.Plan(Planner{}); len(again) > 0 {
				r.Fatal("a second plan changes something")
			}

			for _, n := range f.deliver("ops") {
				if len(n.Alerts) != 1 || n.Alerts[0].Firing() == firing {
					r.Fatalf("firing: %v, and then %+v", firing, n.Alerts)
				}
				firing = !firing
			}
		}

		states := rapid.SampledFrom([]swarm.NodeState{down, ready})
		for _, state := range rapid.SliceOf(states).Draw(r, "states") {
			if rapid.Bool().Draw(r, "silence") {
				f.Put(&cluster.Silence{ID: f.NewID(), Until: f.Now.Add(time.Minute)})
			}
			step(state, rapid.IntRange(1, 90).Draw(r, "seconds"))
		}

		last := states.Draw(r, "last")
		step(last, 90)
		step(last, 90)
		if firing != (last == down) {
			r.Fatalf("the node is %s, firing: %v", last, firing)
		}
	})
}

func TestGitAlertNamesTheLatestAttemptsCause(t *testing.T) {
	f := newFixture(t)
	f.Put(&cluster.Follow{ID: "shop"})
	for _, cause := range []string{"no compose.yaml", "the port is taken"} {
		plantest.Change(f.Swarm, "shop", func(follow *cluster.Follow) {
			follow.Status.Tried = cluster.FollowResult{State: cluster.FollowFailed, Error: cause}
		})
		f.pass(interval)

		if got := f.alerts(); len(got) != 1 || got[0].Why != cause {
			t.Errorf("got %+v, want one alert because of %q", got, cause)
		}
	}
}
