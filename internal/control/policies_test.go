package control_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
)

// fivePIDs has room for five tasks, of which shop_eu_web has one.
const fivePIDs = `"Default":{"Pids":1},"Total":{"Pids":5}`

// newPolicySwarm adds the workers w1 and w2, of which w2 has an older version.
func newPolicySwarm(t *testing.T) *twoStacks {
	w := newTwoStacks(t)

	for name, level := range map[string]int{"w1": cluster.Level, "w2": cluster.Level} {
		n := &cluster.Node{Level: level}
		n.ID, n.Description.Hostname = name, name
		n.Description.Platform = swarm.Platform{OS: "linux", Architecture: "x86_64"}
		n.Description.Resources.NanoCPUs = 2e9
		n.Spec.Role, n.Status.State = swarm.NodeRoleWorker, swarm.NodeStateReady
		w.put(store.Create(n))
	}
	return w
}

// setPolicy stores the policy of shop*, unless its settings, in JSON, name other stacks.
func (w *twoStacks) setPolicy(settings string) error {
	var req shoalapi.PolicyRequest
	w.want(json.Unmarshal([]byte(`{"Stacks":"shop*",`+settings+"}"), &req), "")
	if old, ok := store.Get[*cluster.Policy](w.store.Snapshot(), req.Stacks); ok {
		req.Version = old.Version.Index
	}
	return w.PutPolicy(w.root, req)
}

// wantOutcome expects success if text is empty, and else an error with that text and no write.
func (w *twoStacks) wantOutcome(text string, change func() error) {
	w.t.Helper()
	before := w.store.Index()
	err := change()
	isRefused := err != nil && strings.Contains(err.Error(), text) && w.store.Index() == before
	if text == "" && err != nil || text != "" && !isRefused {
		w.t.Errorf("got %v after %d writes, want %q", err, w.store.Index()-before, text)
	}
}

func (w *twoStacks) storedService(name string) *cluster.Service {
	s, _ := w.store.Snapshot().ServiceByName(name)
	return s
}

// scaleTo sends the stored spec back, as `service scale` does.
func (w *twoStacks) scaleTo(name string, n uint64) error {
	s := w.storedService(name).Clone().(*cluster.Service)
	s.Spec.Mode.Replicated.Replicas = &n
	return errorOf(w.UpdateService(w.anna, name, s.Version.Index, s.Spec, control.UpdateOptions{}))
}

func (w *twoStacks) wantOutside(name, want string) {
	w.t.Helper()
	all, err := w.Policies(w.anna)
	w.want(err, "")
	for _, s := range all[0].Services {
		if s.Stack != "shop" || s.Name == name && s.Outside != want {
			w.t.Errorf("got %+v, want only shop's services, and %s with %q", s, name, want)
		}
	}
}

func scaledTo(n int) string { return fmt.Sprintf(`"Mode":{"Replicated":{"Replicas":%d}}`, n) }

func TestAWrongPolicyChangesNothing(t *testing.T) {
	w := newPolicySwarm(t)
	w.want(w.setPolicy(fivePIDs), "")
	w.want(w.deploy(w.anna, "shop_web", scaledTo(3)), "")

	for settings, want := range map[string]string{
		`"Stacks":""`:                             `invalid pattern ""`,
		`"Stacks":"s*p"`:                          `"s*p"`,
		`"Stacks":"shop"`:                         "overlaps with policy shop*",
		`"Stacks":"*"`:                            "overlaps with policy shop*",
		`"Default":{"MemoryBytes":256}`:           "--default-memory 256B",
		`"Default":{"NanoCPUs":3000000000}`:       "--default-cpus 3 is more than",
		`"Default":{"Pids":-1}`:                   "--default-pids -1",
		`"Total":{"Pids":-1}`:                     "--total-pids -1",
		`"Total":{"Pids":9}`:                      "needs --default-pids",
		`"Default":{"Pids":9},"Total":{"Pids":8}`: "--total-pids 8",
		`"Default":{"Pids":1},"Total":{"Pids":3}`: "3 is less than the 4",
		`"Default":{"Pids":2},"Total":{"Pids":5}`: "5 is less than the 8",
		`"Constraints":["worker"]`:                `"worker"`,
		`"Constraints":["node.rol==worker"]`:      "no node meets node.rol==worker",
		`"Hosts":["https://a.test"]`:              `"https://a.test"`,
		`"Hosts":["none","a.test"]`:               `"none"`,
		`"Ports":["9-8"]`:                         `"9-8"`,
		`"Ports":["65536"]`:                       `"65536"`,
		`"Egress":"internet"`:                     `"internet"`,
	} {
		w.wantOutcome(want, func() error { return w.setPolicy(settings) })
	}

	stale := shoalapi.PolicyRequest{PolicySpec: cluster.PolicySpec{Stacks: "shop*"}}
	w.wantOutcome("changed meanwhile", func() error { return w.PutPolicy(w.root, stale) })
	w.want(w.PutPolicy(w.anna, stale), "admin role")
	w.want(w.RemovePolicy(w.anna, "shop*"), "admin role")
}

func TestWhatAPolicyAdmits(t *testing.T) {
	const (
		memory = `"Default":{"MemoryBytes":100000000},"Total":{"MemoryBytes":300000000}`
		hosts  = `"Hosts":["shop.test","*.shop.test"]`
		job    = `"Mode":{"Replicated":null,"ReplicatedJob":{"TotalCompletions":99,"MaxConcurrent":%d}}`
	)
	four := scaledTo(4) + ","
	resources := func(fields string) string { return onTask(`"Resources":{` + fields + `}`) }

	for _, tc := range []struct{ policy, service, want string }{
		{fivePIDs, scaledTo(4), ""},
		{fivePIDs, scaledTo(5), "it needs 5, and 4 of 5 are left"},
		{fivePIDs, four + resources(`"Limits":{"Pids":4611686018427387904}`), "exceeds the PIDs"},
		{fivePIDs, four + `"UpdateConfig":{"Order":"start-first","Parallelism":2}`, "6 tasks"},
		{fivePIDs, four + `"RollbackConfig":{"Order":"start-first"}`, "8 tasks"},
		{fivePIDs, four + label(cluster.LabelCanary, "3"), "7 tasks"},
		{fivePIDs, four + onContainer(label(cluster.LabelPreStart, `[{"command":["x"]}]`)), "5 tasks"},
		{fivePIDs, `"Mode":{"Replicated":null,"Global":{}},` + resources(`"Limits":{"Pids":2}`), "3 tasks"},
		{fivePIDs, fmt.Sprintf(job, 4), ""},
		{fivePIDs, fmt.Sprintf(job, 5), "5 tasks"},
		{fivePIDs, `"Labels":{"shoal.autoscale.max":"9","shoal.autoscale.cpu":"50%"},` +
			resources(`"Limits":{"NanoCPUs":100000000}`), "9 tasks"},
		{memory, resources(`"Reservations":{"MemoryBytes":200000000}`), ""},
		{memory, resources(`"Reservations":{"MemoryBytes":200000001}`), "exceeds the memory"},
		{memory, resources(`"Limits":{"MemoryBytes":200000000},"SwapBytes":1`), "exceeds the memory"},
		{memory, resources(`"Limits":{"MemoryBytes":100000000},"SwapBytes":-1`), "unlimited swap"},
		{hosts, router("a", "rule", "Host(`A.b.shop.test`) || Host(`shop.test`)"), ""},
		{hosts, label("shoal.http", "myshop.test"), "host name myshop.test"},
		{hosts, router("a", "rule", "Host(`shop.test`) || Path(`/`)"), "not limited to named hosts"},
		{hosts, router("a", "rule", "Host(`shop.test`)") + "," +
			router("a", "tls.domains[0].main", "b.test"), "b.test"},
		{`"Ports":["8000-8009"]`, hostPort(8009), ""},
		{`"Ports":["8000-8009"]`, hostPort(8010), "port 8010"},
		{`"Ports":["none"]`, hostPort(0), "random port"},
		{`"Egress":"public"`, label(cluster.LabelEgress, "none"), ""},
		{`"Egress":"public"`, label(cluster.LabelEgress, "any"), `"any" is not within "public"`},
		{`"Egress":"public"`, label(cluster.LabelEgress, "10.0.0.0/8"), "10.0.0.0/8"},
		{`"Constraints":["node.id==w1"]`, onTask(`"Placement":{"Constraints":["node.id==w2"]}`), "no node meets both"},
		{`"Stacks":"bank","Hosts":["*.bank.test"]`, label("shoal.http", "pay.bank.test"), "gives to other stacks"},
		{`"Stacks":"bank","Ports":["9000-9009"]`, hostPort(9001), "gives to other stacks"},
	} {
		t.Run(tc.service, func(t *testing.T) {
			w := newPolicySwarm(t)
			w.want(w.setPolicy(tc.policy), "")
			deploy := func() error { return w.deploy(w.anna, "shop_web", tc.service) }
			w.wantOutcome(tc.want, deploy)

			if !strings.Contains(tc.service, `"Replicated":null`) { // an update cannot change the mode
				w.want(w.deploy(w.anna, "shop_web"), "")
				w.wantOutcome(tc.want, deploy)
			}
		})
	}
}

func TestAServiceFollowsItsPolicy(t *testing.T) {
	w := newPolicySwarm(t)
	wantSettings := func(want string) {
		t.Helper()
		s, err := w.Service(w.root, "shop_web", true)
		w.want(err, "")
		task := s.Spec.TaskTemplate
		got := fmt.Sprint(task.Resources.Limits, task.Placement.Constraints, s.Spec.Labels["shoal.egress"])
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}

	w.want(w.deploy(w.anna, "shop_web", scaledTo(3)), "")
	w.want(w.setPolicy(fivePIDs+`,"Constraints":["node.id == w1"],"Egress":"public"`), "")
	w.want(w.scaleTo("shop_web", 2), "")
	w.wantOutside("shop_web", "it lacks the policy's limits, constraints and egress")

	w.want(w.scaleTo("shop_web", 3), "")
	w.wantOutside("shop_web", "")
	w.want(w.rollBack(w.anna, "shop_web"), "")
	wantSettings("&{0 0 1} [node.id==w1]public")

	w.want(w.setPolicy(`"Default":{"Pids":7},"Constraints":["node.id!=w1"],"Egress":"none"`), "")
	w.want(w.rollBack(w.anna, "shop_web"), "")
	wantSettings("&{0 0 7} [node.id!=w1]none")

	w.want(w.RemovePolicy(w.root, "shop*"), "")
	w.want(w.scaleTo("shop_web", 3), "")
	wantSettings("<nil> []")
}

func TestAHoldIsNoWayRoundAPolicy(t *testing.T) {
	w := newPolicySwarm(t)
	w.want(w.deploy(w.anna, "shop_web"), "")
	w.want(w.setPolicy(fivePIDs), "")
	w.want(w.deploy(w.anna, "shop_web", onContainer(label(cluster.LabelPreStart, `[{"command":["x"]}]`))), "")

	w.wantOutside("shop_web", "tasks from before its update lack the policy's limits")
	w.wantOutcome("no more replicas", func() error { return w.scaleTo("shop_web", 2) })
}

func TestAPolicyLeavesTheFenceAsItIs(t *testing.T) {
	w := newPolicySwarm(t)
	limited := onTask(`"Resources":{"Limits":{"Pids":2}}`)
	w.want(w.deploy(w.root, "shop_agent", bindMount, limited), "")
	w.want(w.setPolicy(fivePIDs+`,"Egress":"none"`), "")

	w.want(w.scaleTo("shop_agent", 2), "")
	w.want(w.deploy(w.anna, "shop_agent", bindMount, limited, label(cluster.LabelPolicy, "pids=2")), "needs an admin")
}

func TestAPolicyStrandsNoData(t *testing.T) {
	w := newPolicySwarm(t)
	w.want(w.deploy(w.anna, "shop_db", withVolume("shop_data", "")), "")

	s := w.storedService("shop_db")
	task := &cluster.Task{}
	task.ID, task.ServiceID = "task", s.ID
	task.NodeID, task.Spec = "w2", s.Spec.TaskTemplate
	task.DesiredState, task.Status.State = swarm.TaskStateRunning, swarm.TaskStateRunning
	w.put(store.Create(task))
	w.put(store.Create(&cluster.Volume{ID: "data", Name: "shop_data", Home: "w2"}))

	w.want(w.setPolicy(`"Constraints":["node.id==w1"]`), "")
	w.wantOutcome("volume shop_data is on w2", func() error { return w.scaleTo("shop_db", 1) })
}

func TestOneOffCommandsAreUnderThePolicy(t *testing.T) {
	w := newPolicySwarm(t)
	w.want(w.deploy(w.anna, "shop_web", scaledTo(3)), "")
	w.want(w.setPolicy(fivePIDs+`,"Egress":"none"`), "")

	id, err := w.StartCommand(w.anna, "shop_web", shoalapi.Command{})
	w.want(err, "")
	task, _ := store.Get[*cluster.Task](w.store.Snapshot(), id)
	if limits := task.Spec.Resources.Limits; limits.Pids != 1 || task.Labels[cluster.LabelEgress] != "none" {
		t.Errorf("got the limits %v and the labels %v, want the policy's", limits, task.Labels)
	}

	w.wantOutcome("0 of 5 are left", func() error {
		return errorOf(w.StartCommand(w.anna, "shop_web", shoalapi.Command{}))
	})
}

func TestBuildsAreUnderThePolicy(t *testing.T) {
	w := newPolicySwarm(t)
	w.want(w.setPolicy(`"Constraints":["node.id!=node1id"],"Egress":"public"`), "")

	builders, err := w.Builders(w.root, "shop", nil)
	w.want(err, "")
	if got := fmt.Sprint(builders.Nodes["linux/amd64"]); got != "[{w1 w1} {w2 w2}]" {
		t.Errorf("got the builders %s, want w1 and w2", got)
	}

	for node, want := range map[string]string{"node1id": "allows no build", "w1": ""} {
		w.wantOutcome(want, func() error { return errorOf(w.ConfineBuild(w.root, node, "shop")) })
	}
	for stack, want := range map[string]string{"shop": "public", "bank": ""} {
		if got, err := w.ConfineBuild(w.root, "w1", stack); got != want || err != nil {
			t.Errorf("%s: got the egress %q, %v, want %q", stack, got, err, want)
		}
	}
}
