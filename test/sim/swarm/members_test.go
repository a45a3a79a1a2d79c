//go:build !race

package swarm

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// Another program may hold the swarm port on a worker. Promoting that worker must not take it down.
func TestAPromotionWhosePortIsTaken(t *testing.T) {
	runScenario(t, 1, 1, func(t *testing.T, w *world) {
		w.createService(t, "web", 4)
		w.mustSettle(t)
		before := w.containers()
		h := w.hosts[1]
		other, err := w.net.listen(h.daemon(), "0.0.0.0:2377")
		if err != nil {
			t.Fatal(err)
		}

		w.updateNode(h, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleManager })
		advanceTime(20 * time.Second)
		var n swarm.Node
		if err := w.hosts[0].get(t.Context(), "/nodes/"+h.id(), &n); err != nil || n.Status.State != swarm.NodeStateReady {
			t.Errorf("the node is %s, %v", n.Status.State, err)
		}

		if !maps.Equal(before, w.containers()) {
			t.Error("its tasks were moved")
		}

		var info struct{ Swarm swarm.Info }
		if err := h.get(t.Context(), "/info", &info); err != nil || !strings.Contains(info.Swarm.Error, "address already in use") {
			t.Errorf("the node says %q, %v", info.Swarm.Error, err)
		}

		var health struct{ Reasons []string }
		if err := w.hosts[0].get(t.Context(), "/shoal/v1/swarm/health", &health); err != nil ||
			!strings.Contains(strings.Join(health.Reasons, ";"), "promoted") {
			t.Errorf("the swarm's health: %q, %v", health.Reasons, err)
		}

		if err := other.Close(); err != nil {
			t.Fatal(err)
		}

		w.mustSettle(t)
		if resp, err := h.request(t.Context(), http.MethodGet, "/nodes", nil); err != nil || resp.status != http.StatusOK {
			t.Errorf("the node is no manager: %d %v", resp.status, err)
		}
	})
}

// A client may cancel a join when the new manager is already a voter. If the manager then dropped its membership, a
// swarm of two would lose its quorum permanently. Found by seed 3712.
func TestAJoinThatIsGivenUp(t *testing.T) {
	runScenario(t, 1, 1, func(t *testing.T, w *world) {
		h := w.hosts[1]
		for after := 10 * time.Millisecond; after < 700*time.Millisecond; after += 30 * time.Millisecond {
			w.leaveAndRejoin(h)
			w.call(h, membershipTimeout, http.MethodPost, "/swarm/leave?force=1", nil)
			r := swarm.JoinRequest{
				ListenAddr:    "0.0.0.0:2377",
				AdvertiseAddr: h.ip + ":2377",
				JoinToken:     w.joinToken.Manager,
				RemoteAddrs:   []string{w.hosts[0].ip + ":2377"},
			}
			_, err := w.call(h, after, http.MethodPost, "/swarm/join", r)
			advanceTime(5 * time.Second)
			spec := serviceSpec(after.String(), after.String(), 0)
			resp, err2 := w.call(w.hosts[0], requestTimeout, http.MethodPost, "/services/create", spec)
			if err2 != nil || resp.status >= 300 {
				t.Fatalf("given up after %v (%v), the swarm takes no changes: %d %s %v",
					after, err, resp.status, resp.message(), err2)
			}
		}
	})
}

// When the leader of two managers leaves, the other must stop counting it, or it would never have a quorum again.
func TestTheLeaderOfTwoLeaves(t *testing.T) {
	runScenario(t, 2, 0, func(t *testing.T, w *world) {
		h := w.waitForLeader(t)
		if resp, err := w.call(h, membershipTimeout, http.MethodPost, "/swarm/leave", nil); err != nil ||
			!strings.Contains(resp.message(), "leaves 1 manager, of which 1 must be reachable") {
			t.Errorf("leaving without force: %d %s, %v", resp.status, resp.message(), err)
		}

		resp, err := w.call(h, membershipTimeout, http.MethodPost, "/swarm/leave?force=1", nil)
		if err != nil || resp.status != http.StatusOK {
			t.Fatalf("leaving: %d %s, %v", resp.status, resp.message(), err)
		}

		d := w.retryRequest(t, http.MethodPost, "/services/create", serviceSpec("web", "web", 1), h)
		if d > 5*time.Second {
			t.Errorf("the other takes changes after %v", d)
		}
	})
}

// A leaving node notifies the managers. It is marked down and its tasks are replaced before it misses a heartbeat.
func TestANodeThatLeavesIsReplacedAtOnce(t *testing.T) {
	for _, manager := range []bool{false, true} {
		runScenario(t, 3, 2, func(t *testing.T, w *world) {
			w.createService(t, "web", 5)
			w.mustSettle(t)
			leader := w.waitForLeader(t)
			h := w.hosts[slices.IndexFunc(w.hosts, func(h *host) bool {
				return h != leader && w.isWorker(h) != manager
			})]
			id := h.id()
			resp, err := w.call(h, membershipTimeout, http.MethodPost, "/swarm/leave?force=1", nil)
			if err != nil || resp.status != http.StatusOK {
				t.Fatalf("leaving: %d %s, %v", resp.status, resp.message(), err)
			}

			advanceTime(1500 * time.Millisecond)
			var n swarm.Node
			if err := leader.get(t.Context(), "/nodes/"+id, &n); err != nil ||
				n.Status.State != swarm.NodeStateDown || n.Status.Message != "the node left the swarm" {
				t.Errorf("the node is %+v, %v", n.Status, err)
			}

			running := 0
			for task := range store.List[*cluster.Task](w.snapshot()) {
				if task.NodeID != id && task.Status.State == swarm.TaskStateRunning {
					running++
				}
			}

			if running != 5 {
				t.Errorf("%d of 5 tasks run elsewhere", running)
			}
		})
	}
}

// A manager that is unreachable at its advertise address is rejected and leaves no record.
func TestAJoinFromAnAddressThatIsNotThere(t *testing.T) {
	runScenario(t, 1, 1, func(t *testing.T, w *world) {
		h := w.hosts[1]
		w.leaveAndRejoin(h)
		w.call(h, membershipTimeout, http.MethodPost, "/swarm/leave?force=1", nil)
		r := swarm.JoinRequest{
			ListenAddr:    "0.0.0.0:2377",
			AdvertiseAddr: "10.9.9.9:2377",
			JoinToken:     w.joinToken.Manager,
			RemoteAddrs:   []string{w.hosts[0].ip + ":2377"},
		}
		if resp, err := w.call(h, membershipTimeout, http.MethodPost, "/swarm/join", r); err != nil ||
			!strings.Contains(resp.message(), "is not found at 10.9.9.9:2377") {
			t.Errorf("%d %s, %v", resp.status, resp.message(), err)
		}

		var nodes []swarm.Node
		if err := w.hosts[0].get(t.Context(), "/nodes", &nodes); err != nil {
			t.Fatal(err)
		}

		for _, n := range nodes {
			if strings.HasPrefix(n.Status.Addr, "10.9") {
				t.Errorf("the swarm has a record of it: %+v", n)
			}
		}
	})
}

// moby/moby#24132: certificates expire while all nodes are off. Each manager renews its own, since it cannot reach
// the others without one. A worker reports the problem and how to fix it, and can rejoin.
func TestCertificatesEndWhileAllAreOff(t *testing.T) {
	runScenarioWith(t, runOptions{CertValidity: time.Hour}, 3, 1, func(t *testing.T, w *world) {
		w.createService(t, "web", 4)
		w.mustSettle(t)
		w.downFor(3*time.Hour, true, w.hosts...)
		d := w.retryRequest(t, http.MethodPost, "/services/create", serviceSpec("after", "after", 1), w.hosts[3])
		if d > 10*time.Second {
			t.Errorf("the managers take changes after %v", d)
		}

		worker := w.hosts[3]
		var info struct{ Swarm swarm.Info }
		err := worker.get(t.Context(), "/info", &info)
		if err != nil || info.Swarm.LocalNodeState != swarm.LocalNodeStateError ||
			!strings.HasPrefix(info.Swarm.Error, "Swarm certificates have expired.") {
			t.Errorf("the worker is %s and says %q, %v", info.Swarm.LocalNodeState, info.Swarm.Error, err)
		}

		if resp, err := w.call(worker, membershipTimeout, http.MethodPost, "/swarm/leave", nil); err != nil || resp.status != http.StatusOK {
			t.Fatalf("the worker does not leave: %s %v", resp.message(), err)
		}

		if err := w.join(worker, false, w.hosts[:3]...); err != nil {
			t.Fatal(err)
		}

		w.mustSettle(t)
	})
}

// While a host is off, all managers that it knows are replaced and powered off. It finds the new ones among the nodes
// that it knew.
func TestEveryManagerIsReplacedWhileANodeIsOff(t *testing.T) {
	runScenario(t, 1, 2, func(t *testing.T, w *world) {
		w.createService(t, "web", 3)
		w.mustSettle(t)
		first, second, away := w.hosts[0], w.hosts[1], w.hosts[2]
		away.crash(true)
		w.updateNode(second, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleManager })
		advanceTime(10 * time.Second)
		w.updateNode(first, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleWorker })
		advanceTime(10 * time.Second)
		first.crash(true)
		away.start()
		advanceTime(time.Minute)
		var n swarm.Node
		err := second.get(t.Context(), "/nodes/"+away.id(), &n)
		if err != nil || n.Status.State != swarm.NodeStateReady {
			t.Errorf("the node is %s, %v", n.Status.State, err)
		}

		first.start()
		w.mustSettle(t)
	})
}

// A script demotes and removes a dead manager at once, and a new machine takes its address. The Raft group must drop
// the old member even though its record is deleted so quickly.
func TestALostManagerIsRemovedAtOnce(t *testing.T) {
	runScenario(t, 3, 0, func(t *testing.T, w *world) {
		leader := w.waitForLeader(t)
		h := w.hosts[slices.IndexFunc(w.hosts, func(h *host) bool { return h != leader })]
		lost := h.id()
		h.crash(true)
		advanceTime(10 * time.Second) // until it is down
		w.updateNodeByID(lost, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleWorker })
		resp, err := w.call(leader, requestTimeout, http.MethodDelete, "/nodes/"+lost, nil)
		if err != nil || resp.status != http.StatusOK {
			t.Fatalf("removing it: %d %s, %v", resp.status, resp.message(), err)
		}

		advanceTime(5 * time.Second)
		var health struct{ Voters int }
		if err := leader.get(t.Context(), "/shoal/v1/swarm/health", &health); err != nil || health.Voters != 2 {
			t.Errorf("the swarm counts on %d managers, %v", health.Voters, err)
		}

		h.start()
		advanceTime(time.Second)
		if resp, err := w.call(h, membershipTimeout, http.MethodPost, "/swarm/leave?force=1", nil); err != nil || resp.status != http.StatusOK {
			t.Fatalf("the machine does not forget the swarm: %d %s, %v", resp.status, resp.message(), err)
		}

		if err := w.join(h, true, leader); err != nil {
			t.Fatal(err)
		}

		w.mustSettle(t)
	})
}

// One of two live managers is demoted and removed at once. Its vote is needed for its own removal, so rejecting its
// certificate too early would lose the quorum permanently. Found by seed 5021.
func TestAManagerOfTwoIsRemovedAtOnce(t *testing.T) {
	for _, leads := range []bool{false, true} {
		runScenario(t, 2, 0, func(t *testing.T, w *world) {
			leader := w.waitForLeader(t)
			h := w.hosts[slices.IndexFunc(w.hosts, func(h *host) bool { return (h == leader) == leads })]
			rest := w.hosts[slices.IndexFunc(w.hosts, func(o *host) bool { return o != h })]
			w.updateNode(h, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleWorker })
			resp, err := w.call(rest, requestTimeout, http.MethodDelete, "/nodes/"+h.id()+"?force=1", nil)
			if err != nil || resp.status != http.StatusOK {
				t.Errorf("removing it, leader %t: %d %s, %v", leads, resp.status, resp.message(), err)
			}

			d := w.retryRequest(t, http.MethodPost, "/services/create", serviceSpec("web", "web", 1), h)
			if d > 5*time.Second {
				t.Errorf("leader %t: the other takes changes after %v", leads, d)
			}
		})
	}
}

// A manager that was killed returns by itself, in whatever order it is demoted, started and promoted.
func TestAKilledManagerIsDemotedAndPromoted(t *testing.T) {
	for _, steps := range []string{
		"demote 3s start 1s promote",
		"demote 3s promote start",
		"demote 3s start 12s promote",
	} {
		t.Run(steps, func(t *testing.T) {
			runScenario(t, 3, 0, func(t *testing.T, w *world) {
				leader := w.waitForLeader(t)
				h := w.hosts[slices.IndexFunc(w.hosts, func(h *host) bool { return h != leader })]
				roles := map[string]swarm.NodeRole{"demote": swarm.NodeRoleWorker, "promote": swarm.NodeRoleManager}
				for step := range strings.FieldsSeq("kill " + steps) {
					switch step {
					case "kill":
						h.crash(false)
					case "start":
						h.start()
					case "demote", "promote":
						if !w.updateNode(h, func(s *swarm.NodeSpec) { s.Role = roles[step] }) {
							t.Fatalf("cannot %s it", step)
						}
					default:
						pause, _ := time.ParseDuration(step)
						advanceTime(pause)
					}
				}

				advanceTime(25 * time.Second)
				var health shoalapi.SwarmHealth
				err := leader.get(t.Context(), "/shoal/v1/swarm/health", &health)
				if err != nil || health.Reachable != 3 {
					t.Errorf("%+v, %v", health, err)
				}

				w.mustSettle(t)
			})
		})
	}
}

func TestAJoinWaitsForAManagerThatIsStarting(t *testing.T) {
	runScenario(t, 1, 1, func(t *testing.T, w *world) {
		manager, h := w.hosts[0], w.hosts[1]
		w.call(h, membershipTimeout, http.MethodPost, "/swarm/leave", nil)
		manager.stop()

		joined := make(chan error)
		go func() { joined <- w.join(h, false, manager) }()
		advanceTime(5 * time.Second)
		manager.start()
		if err := <-joined; err != nil {
			t.Error(err)
		}
	})
}
