package idle_test

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/control/reconcile/idle"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// callHarness has the stack "shop", whose db is on a network that others may join.
type callHarness struct {
	*harness
	// calls is what the nodes report about db, unless it is nil. With confirms, it gets the present nap.
	calls    *sleep.Traffic
	confirms bool
}

func newCallHarness(t *testing.T) *callHarness {
	h := &callHarness{harness: newHarness(t, "shop"), calls: &sleep.Traffic{IdleFor: time.Hour}, confirms: true}
	plantest.Change(h.Swarm, "shop_db", func(s *cluster.Service) {
		s.Spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "shared"}}
	})
	h.run(0)
	h.run(10 * time.Second) // its update ends

	h.edit = func(r *sleep.Report) {
		if h.calls == nil {
			return
		}

		calls := *h.calls
		if h.confirms {
			calls.Nap = plantest.Get[*cluster.Service](h.Swarm, "shop_db").SleepRoute().Nap
		}
		r.Calls = map[string]sleep.Traffic{"shop_db": calls}
	}
	return h
}

// addCaller attaches a plain container to db's network, on a new node of some level.
func (h *callHarness) addCaller(level int) {
	h.Node("n2", func(n *cluster.Node) { n.Level, n.Description.Hostname = level, "second" })

	t := &cluster.Task{}
	t.ID, t.NodeID, t.DesiredState, t.Status.State = "caller", "n2", swarm.TaskStateRunning, swarm.TaskStateRunning
	t.NetworksAttachments = []swarm.NetworkAttachment{{
		Network:   swarm.Network{ID: "shared"},
		Addresses: []netip.Prefix{netip.MustParsePrefix("10.1.0.9/24")},
	}}
	h.Put(t)
}

func TestCallsKeepAStackAwake(t *testing.T) {
	for reason, calls := range map[string]*sleep.Traffic{
		"node second has not reported on connections to shop_db": nil,
		"shop_db has an open connection":                         {IdleFor: time.Hour, IsOpen: true},
		"shop_db has had a connection":                           {IdleFor: 59 * time.Second},
	} {
		t.Run(reason, func(t *testing.T) {
			h := newCallHarness(t)
			h.addCaller(cluster.Level)
			h.calls = calls
			h.run(time.Hour)
			h.wantState("shop", shoalapi.Awake, reason)

			h.calls = &sleep.Traffic{IdleFor: time.Minute}
			h.run(0)
			h.wantState("shop", shoalapi.Asleep, "")
		})
	}
}

func TestNothingStopsUntilTheCallersNodeHasConfirmed(t *testing.T) {
	h := newCallHarness(t)
	h.addCaller(cluster.Level)
	h.events, h.confirms = nil, false

	h.run(time.Hour)
	h.wantState("shop", shoalapi.FallingAsleep, "")

	h.calls, h.confirms = &sleep.Traffic{IsAwaited: true}, true
	h.run(0)
	h.wantState("shop", shoalapi.Awake, "")
	if len(h.events) > 0 {
		t.Errorf("got %q, want no start or stop", h.events)
	}
}

func TestACallWakesAStack(t *testing.T) {
	h := newCallHarness(t)
	h.calls = nil // no node has a caller
	h.run(time.Hour)
	h.wantState("shop", shoalapi.Asleep, "")

	h.addCaller(cluster.Level)
	h.run(0)
	h.wantState("shop", shoalapi.Asleep, "")

	h.calls = &sleep.Traffic{IsAwaited: true}
	h.Plan(observingPlanner{harness: h.harness})
	if got := h.describe("shop"); got.State != shoalapi.Waking || got.Cause != sleep.ForCall {
		t.Errorf("the stack is %s, want it to wake for %s", got, sleep.ForCall)
	}
}

func TestADependentThatHasYetToStartWakesAStack(t *testing.T) {
	h := newHarness(t, "shop")
	h.run(time.Minute)
	h.wantState("shop", shoalapi.Asleep, "")

	h.Service("report", 1, func(s *cluster.Service) {
		s.Spec.Labels = map[string]string{"shoal.depends-on": "shop_db"}
	})
	h.run(0)
	if !h.isRunning("shop_db") {
		t.Fatalf("the stack is %s, want it awake", h.describe("shop"))
	}

	plantest.Change(h.Swarm, "report", func(s *cluster.Service) { s.Met = []string{s.Dependencies()[0].String()} })
	h.run(time.Hour)
	h.wantState("shop", shoalapi.Asleep, "")
}

func TestWhichServicesMayStayAwakeBesideASleeper(t *testing.T) {
	type labels = map[string]string
	newSpec := func(name string, own, ofContainer labels) (spec swarm.ServiceSpec) {
		spec.Name, spec.Labels = "shop_"+name, own
		spec.Labels[cluster.LabelStack] = "shop"
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Labels: ofContainer}
		return spec
	}
	db := newSpec("db", labels{cluster.LabelSleepAfter: "1m"}, nil)
	dbInVPN := newSpec("db", labels{cluster.LabelSleepAfter: "1m"}, labels{cluster.LabelNetworkOf: "vpn"})
	client := newSpec("site", labels{"shoal.depends-on": "db"}, nil)

	for want, list := range map[string][]swarm.ServiceSpec{
		"":                      {db, client},
		"no request could wake": {db, newSpec("site", labels{}, nil)},
		"shop_site stays awake, and shares a namespace with shop_db": {
			db, newSpec("site", labels{}, labels{cluster.LabelPIDOf: "db"}),
		},
		"shop_vpn stays awake, and shares a namespace with shop_db": {dbInVPN, client, newSpec("vpn", labels{}, nil)},
	} {
		specs := map[string]swarm.ServiceSpec{}
		for _, spec := range list {
			specs[spec.Name] = spec
		}
		if got := idle.FindObstacle(specs); !strings.Contains(got, want) || (want == "" && got != "") {
			t.Errorf("got the obstacle %q, want %q", got, want)
		}
	}
}
