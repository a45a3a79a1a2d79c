//go:build !race

package swarm

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/engine"
)

// replicaSettleTime is enough for any replacement of a replica's task, and too short for a task to prove its files.
const replicaSettleTime = 30 * time.Second

// replica drives the only replica of the service "db".
type replica struct {
	*client
	test  *testing.T
	swarm *world
}

func newReplica(t *testing.T, w *world, spec swarm.ServiceSpec) replica {
	r := replica{&client{t, w, w.hosts[0]}, t, w}
	r.mustRequest(http.MethodPost, "/services/create", spec)
	advanceTime(replicaSettleTime)
	return r
}

func useComposeMode(spec *swarm.ServiceSpec) {
	spec.Labels[cluster.LabelCompatMode] = "compose"
}

func (r replica) service() (s swarm.Service) {
	r.decode(r.mustRequest(http.MethodGet, "/services/db", nil), &s)
	return s
}

func (r replica) update(change func(*swarm.ServiceSpec)) {
	s := r.service()
	change(&s.Spec)
	r.mustRequest(http.MethodPost, fmt.Sprint("/services/db/update?version=", s.Version.Index), s.Spec)
}

func (r replica) scale(replicas uint64) {
	r.update(func(s *swarm.ServiceSpec) { s.Mode.Replicated.Replicas = &replicas })
}

// locate returns the host and the ID of the running container.
func (r replica) locate() (on *host, id string) {
	r.test.Helper()
	if running := r.swarm.containers(); len(running) != 1 {
		r.test.Fatalf("got the running containers %v, want one", running)
	}

	for _, h := range r.swarm.hosts {
		for _, c := range h.runningTasks() {
			on, id = h, c.ID
		}
	}
	return on, id
}

func (r replica) check(err error) {
	r.test.Helper()
	if err != nil {
		r.test.Fatal(err)
	}
}

func (r replica) hostname() string {
	h, id := r.locate()
	info, err := h.currentEngine().Inspect(r.test.Context(), id)
	r.check(err)
	return info.Config.Hostname
}

func (r replica) writeFile(name string) {
	var archive bytes.Buffer
	tw := tar.NewWriter(&archive)
	r.check(errors.Join(tw.WriteHeader(&tar.Header{Name: name, Mode: 0o644}), tw.Close()))

	h, id := r.locate()
	r.check(h.currentEngine().WriteFiles(r.test.Context(), id, "/tmp", &archive, engine.WriteOptions{}))
}

func (r replica) hasFile(h *host, id, name string) bool {
	_, err := h.currentEngine().StatFile(r.test.Context(), id, "/tmp/"+name)
	return err == nil
}

func (r replica) crash() {
	h, id := r.locate()
	r.check(h.currentEngine().Crash(id, 1))
}

// reboot is a short power cut that, unlike host.crash, leaves the stopped containers on the disk.
func (r replica) reboot() {
	h, id := r.locate()
	h.crash(false)
	r.check(h.currentEngine().Crash(id, 255))
	h.start()
}

func (r replica) restartContainer() {
	h, id := r.locate()
	(&client{r.test, r.swarm, h}).mustRequest(http.MethodPost, "/containers/"+id+"/restart", nil)
}

func (r replica) stopAndStart() {
	r.scale(0)
	advanceTime(replicaSettleTime)
	r.scale(1)
}

func (r replica) drain() {
	h, _ := r.locate()
	r.swarm.updateNode(h, func(s *swarm.NodeSpec) { s.Availability = swarm.NodeAvailabilityDrain })
	advanceTime(replicaSettleTime)
	r.swarm.updateNode(h, func(s *swarm.NodeSpec) { s.Availability = swarm.NodeAvailabilityActive })
}

// downAndUp removes the service while it is stopped, which must leave no task behind, and creates it again.
func (r replica) downAndUp() {
	spec := r.service().Spec
	r.scale(0)
	advanceTime(replicaSettleTime)
	r.mustRequest(http.MethodDelete, "/services/db", nil)
	advanceTime(replicaSettleTime)

	for task := range store.List[*cluster.Task](r.swarm.snapshot()) {
		r.test.Errorf("task %s has outlasted its service", task.ID)
	}
	r.mustRequest(http.MethodPost, "/services/create", spec)
}

func (r replica) keepNoHistory() {
	var s swarm.Swarm
	r.decode(r.mustRequest(http.MethodGet, "/swarm", nil), &s)
	s.Spec.Orchestration.TaskHistoryRetentionLimit = new(int64(0))
	r.mustRequest(http.MethodPost, fmt.Sprint("/swarm/update?version=", s.Version.Index), s.Spec)
}

type replicaEvent struct {
	name       string
	keepsFiles bool
	cause      func(replica)
}

var replicaEvents = []replicaEvent{
	{"crash", true, replica.crash},
	{"reboot", true, replica.reboot},
	{"container restart", true, replica.restartContainer},
	{"stop and start", true, replica.stopAndStart},
	{"start before it has stopped", true, func(r replica) { r.scale(0); r.scale(1) }},
	{"stop in the restart delay", true, func(r replica) { r.crash(); advanceTime(time.Second / 2); r.stopAndStart() }},
	{"restart", true, func(r replica) {
		r.update(func(s *swarm.ServiceSpec) { cluster.RequestRestart(&s.TaskTemplate) })
	}},
	{"recreate", false, func(r replica) { r.update(func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ }) }},
	{"update", false, func(r replica) {
		r.update(func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Dir = "/tmp" })
	}},
	{"drain", false, replica.drain},
	{"down and up", false, replica.downAndUp},
}

func TestAReplicaKeepsItsIdentity(t *testing.T) {
	for seed := range uint64(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			runScenario(t, 1, 2, func(t *testing.T, w *world) { disturbReplica(t, w, seed) })
		})
	}
}

func disturbReplica(t *testing.T, w *world, seed uint64) {
	spec := serviceSpec("db", "", 1)
	spec.EndpointSpec = nil
	if seed%2 == 0 { // otherwise the first task runs under its container's ID, like one of an older version
		useComposeMode(&spec)
	}

	r := newReplica(t, w, spec)
	r.update(useComposeMode)
	if seed >= 2 {
		r.keepNoHistory()
	}

	name, events := r.hostname(), slices.Clone(replicaEvents)
	rand.New(rand.NewPCG(seed, 0)).Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
	for _, event := range events {
		r.writeFile(event.name)
		event.cause(r)
		advanceTime(replicaSettleTime)

		if got := r.hostname(); got != name {
			t.Errorf("%s: got the host name %s, want %s", event.name, got, name)
		}

		h, id := r.locate()
		if got := r.hasFile(h, id, event.name); got != event.keepsFiles {
			t.Errorf("%s: got the old files: %v, want %v", event.name, got, event.keepsFiles)
		}
	}
}

// The scheduler avoids a node on which a service keeps failing, but the files are there.
func TestACrashLoopKeepsTheFiles(t *testing.T) {
	runScenario(t, 1, 1, func(t *testing.T, w *world) {
		spec := serviceSpec("db", "", 1)
		spec.EndpointSpec = nil
		useComposeMode(&spec)
		r := newReplica(t, w, spec)
		r.writeFile("rows")

		for crashes := 1; crashes <= 7; crashes++ {
			r.crash()
			advanceTime(replicaSettleTime)

			if h, id := r.locate(); !r.hasFile(h, id, "rows") {
				t.Fatalf("after %d crashes: got fresh files, want the old ones", crashes)
			}
		}
	})
}

// The only server is never seen as down, so its tasks must tell by themselves that their programs have not failed.
func TestAnEndFromOutsideIsNoFailure(t *testing.T) {
	for _, condition := range []swarm.RestartPolicyCondition{"any", "on-failure", "none"} {
		t.Run(string(condition), func(t *testing.T) {
			runScenario(t, 1, 0, func(t *testing.T, w *world) { interruptUpdate(t, w, condition) })
		})
	}
}

func interruptUpdate(t *testing.T, w *world, condition swarm.RestartPolicyCondition) {
	spec := serviceSpec("db", "", 1)
	spec.UpdateConfig = &swarm.UpdateConfig{Monitor: time.Hour}
	spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{
		Condition:   condition,
		Delay:       new(time.Hour),
		MaxAttempts: new(uint64(1)),
	}
	r := newReplica(t, w, spec)
	r.update(func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ })

	events := []func(){r.restartContainer}
	if condition != swarm.RestartPolicyConditionNone { // that policy does not start a service after a reboot
		events = append(events, r.reboot)
	}
	for _, interrupt := range slices.Repeat(events, 3) {
		advanceTime(replicaSettleTime)
		interrupt()
	}

	advanceTime(replicaSettleTime)
	r.locate()
	if got := r.service().UpdateStatus; got.State != swarm.UpdateStateUpdating {
		t.Errorf("got the update status %+v, want one that is still monitoring", got)
	}
	for task := range store.List[*cluster.Task](w.snapshot()) {
		if task.Attempt > 0 || task.Status.Err != "" {
			t.Errorf("got attempt %d and the error %q, want neither", task.Attempt, task.Status.Err)
		}
	}
}
