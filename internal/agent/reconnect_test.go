package agent_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/dispatch"
	"shoal.dev/shoal/internal/link/protocol"
)

func TestALostSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		f.createTasks(newTask("a", 0), newTask("b", 0))
		f.waitForState("a", swarm.TaskStateRunning)
		f.waitForState("b", swarm.TaskStateRunning)

		f.setDown(true)
		settle(time.Hour)
		f.eng.exit(containerName("a"), container.State{ExitCode: 5})
		settle(time.Minute)
		if n := f.eng.running(); n != 1 || f.eng.count("Stop") != 1 { // Stop is also called for the exited container
			t.Errorf("%d containers run and %d were stopped while no manager was there", n, f.eng.count("Stop"))
		}

		if s := f.status("a").State; s != swarm.TaskStateRunning {
			t.Fatalf("the status reached the store too early: %s", s)
		}

		f.createTasks(newTask("c", 0))
		f.setDown(false)
		began := time.Now()
		if st := f.waitForState("a", swarm.TaskStateFailed); st.Err != "task: non-zero exit (5)" {
			t.Errorf("status %+v", st)
		}

		f.waitForState("c", swarm.TaskStateRunning)
		if d := time.Since(began); d > 1100*time.Millisecond {
			t.Errorf("it took %s to come back", d)
		}

		if f.eng.count("Start") != 3 {
			t.Errorf("%d starts", f.eng.count("Start"))
		}
	})
}

func TestAManagerThatFallsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		f.createTasks(newTask("old", 0))
		f.waitForState("old", swarm.TaskStateRunning)
		settle(3 * time.Second)
		dials := f.dialCount()
		f.mu.Lock()
		f.link.Stall()
		f.mu.Unlock()
		f.createTasks(newTask("a", 0))
		f.eng.exit(containerName("old"), container.State{}) // its status is in flight when the session ends
		began := time.Now()
		f.waitForState("a", swarm.TaskStateRunning)
		f.waitForState("old", swarm.TaskStateComplete)
		if d := time.Since(began); d > 8*time.Second {
			t.Errorf("it took %s to find another manager", d)
		}

		if n := f.dialCount(); n != dials+1 {
			t.Errorf("%d connections", n-dials)
		}
	})
}

// A killed agent may have started a task that is newer than both its saved watermark and the replica of the first
// manager it reaches, which may be freshly started or partitioned. The task must keep running.
func TestAManagerThatIsBehindAnAgentThatBegins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		behind := store.New()
		catchUp := func() {
			var records bytes.Buffer
			if err := errors.Join(f.store.Snapshot().Persist(&records), behind.Restore(&records)); err != nil {
				t.Error(err)
			}
		}
		catchUp()
		stop := f.startAgent()
		f.createTasks(newTask("a", 0))
		f.waitForState("a", swarm.TaskStateRunning)
		stop()
		if err := os.Remove(filepath.Join(f.dir, "agent.json")); err != nil {
			t.Fatal(err)
		}

		srv := dispatch.New(dispatch.Config{
			Store:  behind,
			NodeID: "m2",
			Leader: func() (http.RoundTripper, bool, error) { return nil, false, errors.New("none") },
			WaitCurrent: func(context.Context) error {
				catchUp()
				return nil
			},
		})
		runInBackground(t, srv.Run)
		f.setManager(srv.Handler())
		f.startAgent()
		settle(time.Minute)
		if f.eng.running() != 1 || f.eng.count("Start") != 1 || f.eng.count("Stop") != 0 {
			t.Errorf("%d containers run, %d were started and %d stopped",
				f.eng.running(), f.eng.count("Start"), f.eng.count("Stop"))
		}
	})
}

// A status that was in flight when its session ended is resent in the next session.
func TestAStatusThatWasUnderWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		first := true
		f.wrap = func(rt http.RoundTripper) http.RoundTripper {
			return roundTripFunc(func(r *http.Request) (*http.Response, error) {
				if f.dialCount() == 1 && r.URL.Path == protocol.PathStatus {
					if first {
						first = false
						time.AfterFunc(time.Second, func() { f.setDown(true); f.setDown(false) })
					}

					<-r.Context().Done()
					return nil, r.Context().Err()
				}

				return rt.RoundTrip(r)
			})
		}
		f.startAgent()
		task := newTask("a", 0)
		task.DesiredState = swarm.TaskStateReady
		f.createTasks(task)
		f.waitForState("a", swarm.TaskStateReady)
	})
}

// lossyTransport delivers status requests but drops the responses.
type lossyTransport struct {
	next http.RoundTripper
	mu   sync.Mutex
	left int
	seen []protocol.TaskStatus
}

func (l *lossyTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Path != protocol.PathStatus {
		return l.next.RoundTrip(r)
	}

	var req protocol.StatusRequest
	body, _ := r.GetBody()
	b, _ := io.ReadAll(body)
	if err := store.Unmarshal(b, &req); err != nil {
		return nil, err
	}

	l.mu.Lock()
	l.seen = append(l.seen, req.Nodes[0].Statuses...)
	l.left--
	lose := l.left >= 0
	l.mu.Unlock()
	resp, err := l.next.RoundTrip(r)
	if err == nil && lose {
		resp.Body.Close()
		return nil, errors.New("connection reset by peer")
	}

	return resp, err
}

func TestStatusesAreSentUntilTheyAreTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		l := &lossyTransport{left: 1000}
		f.wrap = func(rt http.RoundTripper) http.RoundTripper { l.next = rt; return l }
		f.startAgent()
		f.createTasks(newTask("a", 0))
		f.waitForState("a", swarm.TaskStateRunning)
		settle(20 * time.Second)
		index := f.store.Index()
		l.mu.Lock()
		n := len(l.seen)
		l.mu.Unlock()
		settle(20 * time.Second)
		l.mu.Lock()
		again := len(l.seen) - n
		l.left = 0
		l.mu.Unlock()
		if again < 5 || again > 40 {
			t.Errorf("sent %d times again in 20 s", again)
		}

		if f.store.Index() != index {
			t.Error("a status that came twice was written twice")
		}

		settle(5 * time.Second)
		l.mu.Lock()
		n = len(l.seen)
		l.mu.Unlock()
		settle(time.Minute)
		l.mu.Lock()
		defer l.mu.Unlock()
		if len(l.seen) != n {
			t.Errorf("an acknowledged status was resent: %+v", l.seen[n:])
		}
	})
}

// Receiving the same assignments again after a reconnect has no effect.
func TestASecondCompleteFrameChangesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		f.createTasks(newTask("a", 5))
		f.waitForState("a", swarm.TaskStateRunning)
		index := f.store.Index()
		for range 5 {
			f.setDown(true)
			f.setDown(false)
			settle(3 * time.Second)
		}

		if n := f.dialCount(); n < 6 {
			t.Fatalf("%d connections", n)
		}

		if f.eng.count("Start") != 1 || f.eng.count("Create") != 1 || f.eng.count("Stop") != 0 ||
			f.store.Index() != index {
			t.Errorf("calls %v, index %d, want %d", f.eng.calls, f.store.Index(), index)
		}
	})
}

func TestRestartOfTheDaemon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		stop := f.startAgent()
		f.createTasks(newTask("lives", 0), newTask("dies", 0), newTask("unwanted", 0),
			newTask("removed", 0), newTask("lost", 0))
		waiting := newTask("waiting", 0)
		waiting.DesiredState = swarm.TaskStateReady
		f.createTasks(waiting)
		for _, id := range []string{"lives", "dies", "unwanted", "removed", "lost"} {
			f.waitForState(id, swarm.TaskStateRunning)
		}

		f.waitForState("waiting", swarm.TaskStateReady)
		stop()
		if n := f.eng.running(); n != 5 {
			t.Fatalf("%d containers run after the daemon stopped", n)
		}

		f.eng.exit(containerName("dies"), container.State{ExitCode: 9})
		f.setDesired("unwanted", swarm.TaskStateShutdown)
		f.deleteTask("removed")
		f.setDesired("waiting", swarm.TaskStateRunning)
		lost := f.eng.get(containerName("lost")).id
		f.eng.mu.Lock()
		delete(f.eng.containers, lost)
		f.eng.mu.Unlock()

		f.setDown(true)
		f.startAgent()
		settle(time.Hour)
		if n := f.eng.running(); n != 3 || f.eng.get(containerName("removed")) == nil {
			t.Errorf("%d containers run: something was stopped before a manager said so", n)
		}

		f.setDown(false)
		st := f.waitForState("dies", swarm.TaskStateFailed)
		if st.Err != "task: non-zero exit (9)" || st.ContainerStatus.ExitCode != 9 ||
			st.Message != cluster.TaskUnwatchedMessage {
			t.Errorf("dies: %+v", st)
		}

		f.waitForState("unwanted", swarm.TaskStateShutdown)
		f.waitForState("waiting", swarm.TaskStateRunning)
		if st := f.waitForState("lost", swarm.TaskStateFailed); st.Err != "No such container: "+lost {
			t.Errorf("lost: %+v", st)
		}

		f.waitUntil("the container without a task is gone", func() bool {
			return f.eng.get(containerName("removed")) == nil
		})
		settle(time.Minute)
		if st := f.status("lives"); st.State != swarm.TaskStateRunning {
			t.Errorf("lives: %+v", st)
		}

		if f.eng.count("Start") != 6 || f.eng.count("Create") != 6 {
			t.Errorf("something was started again: %v", f.eng.calls)
		}

		if f.eng.get(containerName("lives")) == nil || f.eng.get(containerName("dies")) == nil {
			t.Error("a container of a task with a record is gone")
		}
	})
}

// A returning node whose tasks were replaced meanwhile stops them.
func TestATaskThatEndedForTheSwarmIsStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		f.createTasks(newTask("a", 0))
		f.waitForState("a", swarm.TaskStateRunning)
		f.setDown(true)
		f.update(func(tx *store.Tx) {
			task, _ := store.Get[*cluster.Task](tx.Snapshot, "a")
			task = task.Clone().(*cluster.Task)
			task.DesiredState, task.Status.State = swarm.TaskStateShutdown, swarm.TaskStateOrphaned
			tx.Write(store.PutBoth(task))
		})
		settle(time.Minute)
		f.setDown(false)
		f.waitUntil("nothing runs", func() bool { return f.eng.running() == 0 })
		settle(time.Minute)
		if s := f.status("a").State; s != swarm.TaskStateOrphaned {
			t.Errorf("the task is %s", s)
		}
	})
}

// oneFrameManager returns a manager that sends one frame and then keeps the session open in silence.
func oneFrameManager(f protocol.Frame) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != protocol.PathSession {
			w.WriteHeader(http.StatusNoContent)
			return
		}

		f.Now = time.Now()
		b, _ := protocol.EncodeFrame(&f)
		w.Write(b)
		http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})
}

func TestStaleManagerIsRejected(t *testing.T) {
	for _, tc := range []struct {
		name           string
		epoch, version uint64 // offsets from the agent's watermark
		believed       bool
	}{
		{"the same version", 0, 0, true},
		{"an older version", 0, ^uint64(0), false},
		{"an older epoch", ^uint64(0), 100, false},
		{"a newer epoch", 1, ^uint64(0), true},
	} {
		for _, restart := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				stop := f.startAgent()
				f.createTasks(newTask("a", 0))
				f.waitForState("a", swarm.TaskStateRunning)
				settle(5 * time.Second)
				// The frame omits the task.
				frame := protocol.Frame{
					Complete:        true,
					Epoch:           1 + tc.epoch,
					Version:         f.store.Index() + tc.version,
					HeartbeatPeriod: time.Second,
				}
				if restart {
					stop()
				}

				f.setManager(oneFrameManager(frame))
				f.setDown(true)
				f.setDown(false)
				if restart {
					f.startAgent()
				}

				settle(10 * time.Second)
				if stopped := f.eng.running() == 0; stopped != tc.believed {
					t.Errorf("%s, restart %v: accepted %v, want %v", tc.name, restart, stopped, tc.believed)
				}
			})
		}
	}
}

// A deleted task runs again if a restore from backup brings it back.
func TestATaskThatComesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		realManager := f.handler
		f.startAgent()
		f.createTasks(newTask("a", 0))
		f.waitForState("a", swarm.TaskStateRunning)
		settle(5 * time.Second)
		f.eng.mu.Lock()
		c, _ := f.eng.find(containerName("a"))
		c.ignoresSignal = true
		f.eng.mu.Unlock()
		f.setManager(oneFrameManager(protocol.Frame{Complete: true, Epoch: 1, Version: f.store.Index() + 1}))
		f.setDown(true)
		f.setDown(false)
		settle(3 * time.Second) // it is being stopped now
		f.update(func(tx *store.Tx) {
			task, _ := store.Get[*cluster.Task](tx.Snapshot, "a")
			task = task.Clone().(*cluster.Task)
			task.Status = swarm.TaskStatus{State: swarm.TaskStateAssigned}
			tx.Write(store.PutBoth(task))
			sw := tx.Swarm().Clone().(*cluster.Swarm)
			sw.Epoch = 2
			tx.Write(store.PutState(sw))
		})
		f.setManager(realManager)
		f.setDown(true)
		f.setDown(false)
		f.waitForState("a", swarm.TaskStateRunning)
		if n := f.eng.count("Create"); n != 2 || f.eng.running() != 1 {
			t.Errorf("%d containers were created, %d are running", n, f.eng.running())
		}
	})
}

// A manager that cannot reach the leader rejects heartbeats. The agent switches managers, with backoff.
func TestAManagerThatIsCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		var cut atomic.Bool
		cut.Store(true)
		f.wrap = func(rt http.RoundTripper) http.RoundTripper {
			return roundTripFunc(func(r *http.Request) (*http.Response, error) {
				if cut.Load() && r.URL.Path == protocol.PathHeartbeat {
					return &http.Response{
						StatusCode: http.StatusServiceUnavailable,
						Body:       io.NopCloser(strings.NewReader("cut off")),
					}, nil
				}

				return rt.RoundTrip(r)
			})
		}
		f.startAgent()
		settle(8 * time.Second)
		if n := f.dialCount(); n < 2 {
			t.Errorf("%d connections after 8 s", n)
		}

		settle(10 * time.Minute)
		if n := f.dialCount(); n > 40 {
			t.Errorf("%d connections in 10 minutes", n)
		}

		cut.Store(false)
		settle(time.Minute)
		n := f.dialCount()
		settle(time.Hour)
		if m := f.dialCount(); m != n {
			t.Errorf("%d more connections although all is well", m-n)
		}
	})
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestHeartbeatsKeepTheNodeAlive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		settle(5 * time.Second)
		for range 200 {
			settle(137 * time.Millisecond)
			if at, ok := f.srv.LastHeard("n1"); !ok || f.store.Now().Sub(at) > 2*time.Second {
				t.Fatalf("last heard %s ago, %v", f.store.Now().Sub(at), ok)
			}
		}

		f.update(func(tx *store.Tx) {
			sw := tx.Swarm().Clone().(*cluster.Swarm)
			sw.Spec.Dispatcher.HeartbeatPeriod = 500 * time.Millisecond
			tx.Write(store.PutSpec(sw))
		})
		settle(5 * time.Second)
		for range 50 {
			settle(137 * time.Millisecond)
			if at, _ := f.srv.LastHeard("n1"); f.store.Now().Sub(at) > 500*time.Millisecond {
				t.Fatalf("with a period of 0.5 s last heard %s ago", f.store.Now().Sub(at))
			}
		}
	})
}

func TestCorruptWatermarkIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		if err := os.WriteFile(filepath.Join(f.dir, "agent.json"), []byte("{"), 0o600); err != nil {
			t.Fatal(err)
		}

		f.startAgent()
		f.createTasks(newTask("a", 0))
		f.waitForState("a", swarm.TaskStateRunning)
	})
}

// The agent abandons a manager that accepts heartbeats but sends no frames.
func TestAManagerThatSendsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.setManager(oneFrameManager(protocol.Frame{
			Complete:        true,
			Epoch:           1,
			Version:         1,
			HeartbeatPeriod: time.Second,
		}))
		f.startAgent()
		settle(2500 * time.Millisecond)
		f.setManager(f.srv.Handler()) // from the next connection on, three periods and at most a second after the frame
		f.createTasks(newTask("a", 0))
		settle(1600 * time.Millisecond)
		if s := f.status("a").State; s != swarm.TaskStateRunning {
			t.Errorf("the task is %s", s)
		}
	})
}

// The agent resends the statuses that a swarm lost by being restored from a backup.
func TestARestoredSwarmLearnsWhatRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		f.createTasks(newTask("a", 0))
		f.waitForState("a", swarm.TaskStateRunning)
		settle(3 * time.Second)
		f.setDown(true)
		f.update(func(tx *store.Tx) {
			task, _ := store.Get[*cluster.Task](tx.Snapshot, "a")
			task = task.Clone().(*cluster.Task)
			task.Status = swarm.TaskStatus{State: swarm.TaskStateAssigned}
			tx.Write(store.PutState(task))
			sw := tx.Swarm().Clone().(*cluster.Swarm)
			sw.Epoch = 2
			tx.Write(store.PutState(sw))
		})
		f.setDown(false)
		f.waitForState("a", swarm.TaskStateRunning)
		if n := f.eng.count("Start"); n != 1 {
			t.Errorf("started %d times", n)
		}
	})
}

func TestShutdownLetsAStartFinish(t *testing.T) {
	for startTime, wantRunning := range map[time.Duration]int{time.Second: 1, time.Minute: 0} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.eng.startTime = startTime
			stop := f.startAgent()
			f.createTasks(newTask("a", 0))
			f.waitForState("a", swarm.TaskStateStarting)

			stop()
			if n := f.eng.running(); n != wantRunning {
				t.Errorf("%d containers run after a start of %s, want %d", n, startTime, wantRunning)
			}
		})
	}
}
