//go:build !race

package swarm

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
)

// runScenario creates a swarm, runs do, and checks that no invariant was violated.
func runScenario(t *testing.T, managers, workers int, do func(t *testing.T, w *world)) {
	t.Helper()
	runScenarioWith(t, runOptions{}, managers, workers, do)
}

func runScenarioWith(t *testing.T, o runOptions, managers, workers int, do func(t *testing.T, w *world)) {
	t.Helper()
	dir, remove := makeDiskDir(t)
	defer remove()
	var w *world
	inBubble(t, func(t *testing.T) {
		o.Dir, o.Log = dir, logger()
		w = newWorld(1, managers+workers, o)
		defer w.close()
		if err := w.createSwarm(managers); err != nil {
			t.Error(err)
			return
		}

		do(t, w)
	})
	if err := w.result().Check(); err != nil {
		t.Error(err)
	}

	if t.Failed() {
		for _, l := range w.trace {
			t.Log(l)
		}
	}
}

// retryRequest sends a request to the hosts in turn until it succeeds, and returns how long that took.
func (w *world) retryRequest(t *testing.T, method, path string, body any, except ...*host) time.Duration {
	t.Helper()
	began := time.Now()
	for time.Since(began) < time.Minute {
		for _, h := range w.runningHosts() {
			if slices.Contains(except, h) {
				continue
			}

			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			a, err := h.request(ctx, method, path, body)
			cancel()
			if err == nil && (a.status < 300 || a.status == http.StatusConflict) {
				return time.Since(began)
			}
		}

		advanceTime(50 * time.Millisecond)
	}

	t.Fatalf("%s %s is not done within a minute", method, path)
	return 0
}

func (w *world) createService(t *testing.T, name string, replicas uint64) time.Duration {
	t.Helper()
	return w.retryRequest(t, http.MethodPost, "/services/create", serviceSpec(name, name, replicas))
}

// mustSettle waits until the swarm reaches its desired state.
func (w *world) mustSettle(t *testing.T) {
	t.Helper()
	w.settle()
	if len(w.violations) > 0 {
		t.Fatal(w.violations)
	}
}

func (w *world) waitForLeader(t *testing.T) *host {
	t.Helper()
	for range 200 {
		if h := w.leader(); h != nil {
			return h
		}

		advanceTime(100 * time.Millisecond)
	}

	t.Fatal("nobody leads")
	return nil
}

// containers returns the container ID of each running task.
func (w *world) containers() map[string]string {
	out := map[string]string{}
	for _, h := range w.hosts {
		for task, c := range h.runningTasks() {
			out[task] = c.ID
		}
	}
	return out
}

// moby/moby#34384: demoting the leader leaves the swarm leaderless. Shoal's leader hands over first, and its tasks
// keep running.
func TestTheLeaderIsDemoted(t *testing.T) {
	runScenario(t, 3, 1, func(t *testing.T, w *world) {
		w.createService(t, "web", 4)
		w.mustSettle(t)
		before := w.containers()
		for range 2 {
			leader := w.waitForLeader(t)
			if !w.updateNode(leader, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleWorker }) {
				t.Fatal("the leader cannot be demoted")
			}

			if d := w.createService(t, "after-"+leader.name, 0); d > 6*time.Second {
				t.Errorf("%v until a write was accepted", d)
			}

			w.mustSettle(t)
			if w.waitForLeader(t) == leader {
				t.Error("a worker leads")
			}

			if !w.updateNode(leader, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleManager }) {
				t.Fatal("it cannot be promoted again")
			}

			w.mustSettle(t)
		}

		if after := w.containers(); !maps.Equal(before, after) {
			t.Errorf("tasks ran %v and now %v", before, after)
		}
	})
}

// moby/moby#30847: the swarm survives the first leader's death but not the second's, although the first is back.
func TestTheLeaderDiesAgainAndAgain(t *testing.T) {
	runScenario(t, 3, 1, func(t *testing.T, w *world) {
		w.createService(t, "web", 2)
		for i := range 4 {
			leader := w.waitForLeader(t)
			leader.crash(i%2 == 1)
			if d := w.createService(t, fmt.Sprint("after", i), 0); d > 8*time.Second {
				t.Errorf("death %d: %v until a change was taken", i, d)
			}

			leader.start()
			w.retryRequest(t, http.MethodGet, "/services/web", nil)
			advanceTime(3 * time.Second)
		}

		w.mustSettle(t)
	})
}

// moby/moby#25431: after all managers were rebooted there is no leader, or the state is gone.
func TestAllManagersAreRebooted(t *testing.T) {
	runScenario(t, 3, 1, func(t *testing.T, w *world) {
		for i := range 3 {
			w.createService(t, fmt.Sprint("web", i), 2)
		}

		w.mustSettle(t)
		for _, power := range []bool{true, false} {
			w.downFor(2*time.Second, power, w.hosts[:3]...)
			if d := w.createService(t, fmt.Sprint("after", power), 1); d > 10*time.Second {
				t.Errorf("%v until a write was accepted", d)
			}

			w.mustSettle(t)
			for i := range 3 {
				w.retryRequest(t, http.MethodGet, fmt.Sprint("/services/web", i), nil)
			}
		}
	})
}

// moby/swarmkit#1741: after a partition, two tasks keep running in one slot.
func TestASlotIsThereOnceAfterAPartition(t *testing.T) {
	runScenario(t, 3, 2, func(t *testing.T, w *world) {
		w.createService(t, "web", 5)
		w.mustSettle(t)
		for _, cutOff := range [][]*host{w.hosts[3:4], {w.waitForLeader(t)}, w.hosts[3:5]} {
			var ps []path
			for _, a := range cutOff {
				for _, b := range w.hosts {
					if b != a {
						ps = append(ps, path{a.ip, b.ip}, path{b.ip, a.ip})
					}
				}
			}

			before := 0
			for _, h := range cutOff {
				before += len(h.runningTasks())
			}

			w.cutFor(20*time.Second, ps)
			if n := len(w.containers()); n != 5+before {
				t.Errorf("%d tasks were cut off, and %d containers run", before, n)
			}

			w.mustSettle(t)
		}
	})
}

// moby/moby#34280: a dead node is shown as ready. The test also covers the leader dying at the same time.
func TestADeadNodeIsShownDown(t *testing.T) {
	runScenario(t, 3, 2, func(t *testing.T, w *world) {
		w.mustSettle(t)
		for _, with := range []bool{false, true} {
			dead, limit := w.hosts[3], 8*time.Second
			down := []*host{dead}
			if with {
				down, limit = append(down, w.waitForLeader(t)), 14*time.Second // an election, plus the new leader's grace period
			}

			for _, h := range down {
				h.crash(true)
			}

			began := time.Now()
			for _, m := range w.hosts[:3] {
				for m.daemon() != nil {
					ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
					a, err := m.request(ctx, http.MethodGet, "/nodes/"+dead.id(), nil)
					cancel()
					var n swarm.Node
					if err == nil && a.status == http.StatusOK && !a.stale && json.Unmarshal(a.body, &n) == nil &&
						n.Status.State == swarm.NodeStateDown {
						break
					}

					if time.Since(began) > limit {
						t.Fatalf("%s shows a node that died %v ago as %q", m.name, time.Since(began), n.Status.State)
					}

					advanceTime(100 * time.Millisecond)
				}
			}

			t.Logf("down after %v", time.Since(began))
			for _, h := range down {
				h.start()
			}

			w.mustSettle(t)
		}
	})
}

// moby/moby#33795: a new leader allocates addresses that are in use. Every run checks for that; this one changes
// leaders while services come and go.
func TestAddressesAreGivenOnceByEveryLeader(t *testing.T) {
	runScenario(t, 3, 1, func(t *testing.T, w *world) {
		for i := range 5 {
			w.createService(t, fmt.Sprint("web", i), 3)
			leader := w.waitForLeader(t)
			w.createService(t, fmt.Sprint("more", i), 2)
			leader.crash(i%2 == 0)
			w.createService(t, fmt.Sprint("new", i), 2)
			w.retryRequest(t, http.MethodDelete, fmt.Sprint("/services/web", i), nil)
			leader.start()
		}

		w.mustSettle(t)
		has := map[string]bool{}
		for _, h := range w.hosts {
			for _, c := range h.runningTasks() {
				if a, ok := h.kernel.Ingress(c.ID); ok {
					if has[a.String()] {
						t.Errorf("%v is there twice", a)
					}

					has[a.String()] = true
				}
			}
		}

		if len(has) != 20 {
			t.Errorf("%d addresses, 20 tasks", len(has))
		}
	})
}

// A manager that crashes while joining the Raft group restarts with a manager's certificate but no vote. It must ask
// again. Found by seed 5.
func TestACrashOnTheWayToAVote(t *testing.T) {
	stride := int64(5)
	if testing.Short() {
		stride = 15
	}

	for write := int64(1); write <= 46; write += stride {
		runScenario(t, 1, 1, func(t *testing.T, w *world) {
			h := w.hosts[1]
			w.createService(t, "web", 2)
			w.mustSettle(t)
			before := w.containers()
			h.crashAt.Store(write)
			w.updateNode(h, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleManager })
			advanceTime(3 * time.Second)
			h.crashAt.Store(0)
			h.start()
			w.mustSettle(t)
			if after := w.containers(); !maps.Equal(before, after) {
				t.Errorf("write %d: tasks ran %v and now %v", write, before, after)
			}
		})
	}
}

// Without a quorum, reads are marked stale and writes fail. --force-new-cluster on the survivor keeps every record
// and task. The lost managers return as workers and can be promoted again.
func TestAMajorityIsLostForGood(t *testing.T) {
	runScenario(t, 3, 2, func(t *testing.T, w *world) {
		for i := range 4 {
			w.createService(t, fmt.Sprint("web", i), 2)
		}

		w.mustSettle(t)
		survivor, lost := w.hosts[0], w.hosts[1:3]
		before := map[string]string{}
		for _, h := range []*host{survivor, w.hosts[3], w.hosts[4]} {
			for task, c := range h.runningTasks() {
				before[task] = c.ID
			}
		}

		for _, h := range lost {
			h.superseded = true
			h.crash(true)
		}

		advanceTime(3 * time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		a, err := survivor.request(ctx, http.MethodGet, "/services/web0", nil)
		if err != nil || a.status != http.StatusOK || !a.stale {
			t.Errorf("a read without a quorum: %v, stale %v, %v", a.status, a.stale, err)
		}

		began := time.Now()
		if a, err := survivor.request(ctx, http.MethodPost, "/services/create", serviceSpec("lost", "lost", 0)); err != nil ||
			a.status != http.StatusServiceUnavailable {
			t.Errorf("a change without a quorum: %v %v", a.status, err)
		}

		if d := time.Since(began); d > 1500*time.Millisecond { // probing the powered-off managers takes a second
			t.Errorf("the change was refused after %v", d)
		}

		var gone swarm.Node
		began = time.Now()
		if err := survivor.get(ctx, "/nodes/"+lost[0].id(), &gone); err != nil ||
			gone.Status.State != swarm.NodeStateUnknown || time.Since(began) > 500*time.Millisecond {
			t.Errorf("a node that nobody judges is %s, %v, after %v", gone.Status.State, err, time.Since(began))
		}

		w.mu.Lock()
		w.forcing = survivor
		w.mu.Unlock()
		began = time.Now()
		if err := w.initSwarm(survivor, true); err != nil {
			t.Fatal(err)
		}

		if d := time.Since(began); d > 2*time.Second {
			t.Errorf("it was a swarm of its own after %v", d)
		}

		w.createService(t, "after", 1)
		for _, h := range lost { // one at a time: together they would form a quorum of the old swarm
			h.start()
			for range 60 {
				advanceTime(time.Second)
				if w.isWorker(h) {
					break
				}
			}
		}

		w.mustSettle(t)
		for _, h := range lost {
			w.updateNode(h, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleManager })
			w.mustSettle(t)
		}

		for i := range 4 {
			w.retryRequest(t, http.MethodGet, fmt.Sprint("/services/web", i), nil)
		}

		after := w.containers()
		for task, c := range before {
			if after[task] != c {
				t.Errorf("task %s ran in container %s and now in %q", task, c, after[task])
			}
		}
	})
}

// A partitioned manager is demoted and promoted again without noticing. It was removed from the Raft group and must
// rejoin. Found by seed 1505.
func TestADemotionThatIsTakenBackUnheard(t *testing.T) {
	runScenario(t, 3, 1, func(t *testing.T, w *world) {
		w.createService(t, "web", 2)
		w.mustSettle(t)
		var h *host
		for _, m := range w.hosts[:3] {
			if m != w.waitForLeader(t) {
				h = m
			}
		}

		var ps []path
		for _, o := range w.hosts {
			if o != h {
				ps = append(ps, path{o.ip, h.ip}, path{h.ip, o.ip})
			}
		}

		healed := make(chan struct{})
		go func() {
			defer close(healed)
			w.cutFor(8*time.Second, ps)
		}()
		if !w.updateNode(h, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleWorker }) {
			t.Fatal("it cannot be demoted")
		}

		advanceTime(2 * time.Second)
		if !w.updateNode(h, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleManager }) {
			t.Fatal("it cannot be promoted again")
		}

		<-healed
		w.mustSettle(t)
	})
}

// clientOperations are typical writes. A client repeats one with fresh names through one manager, and every request
// must succeed.
var clientOperations = map[string]func(c *client, name string){
	"service": func(c *client, name string) {
		c.mustRequest(http.MethodPost, "/services/create", serviceSpec(name, name, 0))
		c.mustRequest(http.MethodDelete, "/services/"+name, nil)
	},
	"network": func(c *client, name string) {
		c.mustRequest(http.MethodPost, "/networks/create", network.CreateRequest{Name: name, Driver: "overlay"})
		c.mustRequest(http.MethodDelete, "/networks/"+name, nil)
	},
	"secret": func(c *client, name string) {
		c.mustRequest(http.MethodPost, "/secrets/create", swarm.SecretSpec{
			Annotations: swarm.Annotations{Name: name},
			Data:        []byte(name),
		})
		c.mustRequest(http.MethodDelete, "/secrets/"+name, nil)
	},
	"job": func(c *client, name string) {
		spec := serviceSpec(name, name, 0)
		spec.Mode, spec.EndpointSpec = swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}}, nil
		c.mustRequest(http.MethodPost, "/services/create", spec)
		var run struct{ Run uint64 }
		c.decode(c.mustRequest(http.MethodPost, "/shoal/v1/services/"+name+"/run", nil), &run)
		if run.Run != 1 {
			c.t.Errorf("the second run of %s is %d", name, run.Run)
		}
	},
	"node": func(c *client, name string) {
		var n swarm.Node
		c.decode(c.mustRequest(http.MethodGet, "/nodes/"+c.host.id(), nil), &n)
		n.Spec.Labels = map[string]string{"last": name}
		c.mustRequest(http.MethodPost, fmt.Sprintf("/nodes/%s/update?version=%d", n.ID, n.Version.Index), n.Spec)
	},
	"tokens": func(c *client, _ string) {
		var s swarm.Swarm
		c.decode(c.mustRequest(http.MethodGet, "/swarm", nil), &s)
		c.mustRequest(http.MethodPost, fmt.Sprintf("/swarm/update?rotateWorkerToken=true&version=%d",
			s.Version.Index), s.Spec)
	},
}

// client sends requests to one manager.
type client struct {
	t     *testing.T
	world *world
	host  *host
}

// mustRequest sends a request and fails the test unless it succeeds.
func (c *client) mustRequest(method, path string, body any) response {
	a, err := c.world.call(c.host, time.Minute, method, path, body)
	if err != nil || a.status >= http.StatusMultipleChoices {
		c.t.Errorf("%s %s: %d %s, %v", method, path, a.status, a.message(), err)
	}
	return a
}

func (c *client) decode(a response, into any) {
	if err := json.Unmarshal(a.body, into); err != nil {
		c.t.Errorf("reading %q: %v", a.body, err)
	}
}

// Clients write every kind of object while the leader dies or hands over. Each write must take effect exactly once
// and report success.
func TestChangesWhoseLeaderGoes(t *testing.T) {
	runScenario(t, 3, 0, func(t *testing.T, w *world) {
		for _, h := range w.hosts {
			h.diskLag.Store(int64(20 * time.Millisecond)) // keeps requests in flight
		}

		for round, trouble := range []func(*host){
			func(h *host) { w.downFor(5*time.Second, true, h) },
			func(h *host) { w.downFor(5*time.Second, false, h) },
			func(h *host) { w.updateNode(h, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleWorker }) },
		} {
			leader := w.waitForLeader(t)
			at := w.hosts[slices.IndexFunc(w.hosts, func(h *host) bool { return h != leader && !w.isWorker(h) })]
			stop := make(chan struct{})
			var clients sync.WaitGroup
			for what, work := range clientOperations {
				clients.Go(func() {
					for i := 0; ; i++ {
						select {
						case <-stop:
							return
						default:
							work(&client{t, w, at}, fmt.Sprintf("%s-%d-%d", what, round, i))
						}
					}
				})
			}

			advanceTime(100 * time.Millisecond)
			trouble(leader)
			close(stop)
			clients.Wait()
		}
	})
}
