package service_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/reap"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

// sleeper is a service in the mode "swarm" that starts first, and so keeps nothing from task to task while it is awake.
type sleeper struct {
	*plantest.Swarm
	first string // the ID of the task that ran before the sleep
}

const firstContainer = "0123456789abcdef"

// newSleeper returns a swarm without a task history, whose one replica has fallen asleep.
func newSleeper(t *testing.T, changes ...func(*cluster.Service)) sleeper {
	s := sleeper{Swarm: plantest.New(t)}
	record := &cluster.Swarm{}
	record.Spec.Orchestration.TaskHistoryRetentionLimit = new(int64(0))
	s.Put(record)
	s.Node("n1")
	s.Service("web", 1, func(v *cluster.Service) {
		v.Spec.Labels = map[string]string{cluster.LabelStack: "shop", cluster.LabelSleepAfter: "1m"}
		v.Spec.UpdateConfig = &swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst}
		for _, change := range changes {
			change(v)
		}
	})
	s.settle()

	s.first = s.current().ID
	s.run(firstContainer)
	s.enter(sleep.Asleep)
	s.end(s.first, swarm.TaskStateShutdown, "shutdown")
	return s
}

func (s sleeper) settle() {
	s.Now = s.Now.Add(10 * time.Second)
	s.Settle(service.Planner{}, reap.Planner{})
}

func (s sleeper) current() *cluster.Task {
	claim := plantest.Get[*cluster.Claim](s.Swarm, cluster.ClaimSlot("web", 1))
	return plantest.Get[*cluster.Task](s.Swarm, claim.Owner)
}

// enter sets the service's phase, or wakes it for good if that is empty.
func (s sleeper) enter(phase sleep.Phase) {
	plantest.Change(s.Swarm, "web", func(v *cluster.Service) {
		v.Sleep = nil
		if phase != "" {
			v.Sleep = &sleep.State{Phase: phase, Since: s.Now}
		}
	})
	s.settle()
}

func (s sleeper) run(containerID string) {
	plantest.Change(s.Swarm, s.current().ID, func(t *cluster.Task) {
		t.NodeID, t.RunningAt, t.Status.State = "n1", s.Now, swarm.TaskStateRunning
		t.Status.ContainerStatus = &swarm.ContainerStatus{ContainerID: containerID}
	})
}

func (s sleeper) end(id string, state swarm.TaskState, message string) {
	plantest.Change(s.Swarm, id, func(t *cluster.Task) {
		t.NodeID, t.EndedAt, t.Status.State, t.Status.Message = "n1", s.Now, state, message
	})
	s.settle()
}

func (s sleeper) wantResumed(when, from string) {
	s.Helper()
	got, hostname := s.current(), firstContainer[:cluster.HostnameLength]
	if !got.Resumes || got.Files.From != from || got.Hostname != hostname {
		s.Errorf("%s: got Resumes %v, files from %q and host name %q; want true, %q and %q",
			when, got.Resumes, got.Files.From, got.Hostname, from, hostname)
	}
	plantest.Get[*cluster.Task](s.Swarm, from) // or its node would remove the container
}

func TestSleepKeepsAReplicaInEveryMode(t *testing.T) {
	s := newSleeper(t)
	s.wantResumed("asleep", s.first)

	s.enter(sleep.Waking)
	s.end(s.current().ID, swarm.TaskStateShutdown, cluster.MessageMachineDown)
	s.wantResumed("after a reboot", s.first)

	crashed := s.current().ID
	s.run("b" + firstContainer)
	s.enter("")
	s.end(crashed, swarm.TaskStateFailed, "")
	s.wantResumed("after a crash right after waking", crashed)

	s.settle()
	s.run("c" + firstContainer)
	s.Now = s.Now.Add(time.Hour)
	s.end(s.current().ID, swarm.TaskStateFailed, "")
	if got := s.current(); got.Resumes || got.Files.From != "" || got.Hostname != "" {
		t.Errorf("after a later crash: got %+v, want a fresh container", got)
	}
}

func TestATaskThatAnOlderVersionPreparedIsRenewed(t *testing.T) {
	for _, phase := range []sleep.Phase{sleep.Asleep, sleep.Waking} {
		s := newSleeper(t)
		plantest.Change(s.Swarm, s.current().ID, func(t *cluster.Task) {
			t.Resumes, t.Files, t.Hostname = false, cluster.TaskFiles{}, ""
		})

		s.enter(phase)
		s.wantResumed(string(phase), s.first)
	}
}

func TestCrashesOnWakingNeverCostTheFiles(t *testing.T) {
	s := newSleeper(t)
	s.enter("")

	for n := range 6 {
		crashed := s.current().ID
		s.run("b" + firstContainer)
		s.end(crashed, swarm.TaskStateFailed, "")
		s.wantResumed(fmt.Sprint("after crash ", n+1), crashed)
		s.settle()
	}
}

func TestEachWakeHasAllAttempts(t *testing.T) {
	for _, window := range []time.Duration{0, time.Hour} {
		s := newSleeper(t, func(v *cluster.Service) {
			v.Spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{MaxAttempts: new(uint64(2)), Window: &window}
		})
		wantRestart := func(when string, want bool) {
			t.Helper()
			s.run("b" + firstContainer)
			s.end(s.current().ID, swarm.TaskStateFailed, "")
			s.settle()
			if got := s.current().WantsToRun(); got != want {
				t.Fatalf("window %s, %s: got a restart: %v, want %v", window, when, got, want)
			}
		}

		for n := range 4 {
			s.enter("")
			wantRestart(fmt.Sprint("wake ", n+1), true)

			running := s.current().ID
			s.run("c" + firstContainer)
			s.enter(sleep.Asleep)
			s.end(running, swarm.TaskStateShutdown, "shutdown")
		}

		s.enter("")
		wantRestart("the first crash in a row", true)
		wantRestart("the second crash in a row", true)
		wantRestart("the third crash in a row", false)
	}
}

func TestASleeperReturnsToTheNodeWithItsFiles(t *testing.T) {
	s := newSleeper(t)
	s.Node("n2")
	setState := func(state swarm.NodeState) {
		s.Now = s.Now.Add(time.Minute)
		n := cluster.ShallowCopy(plantest.Get[*cluster.Node](s.Swarm, "n1"))
		n.Status.State = state

		// Like package liveness, this leaves the node's UpdatedAt alone.
		_, err := s.Store.Update(t.Context(), func(tx *store.Tx) error {
			tx.Write(store.PutState(n))
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		s.settle()
	}
	placeElsewhere := func() string {
		plantest.Change(s.Swarm, s.current().ID, func(t *cluster.Task) {
			t.NodeID, t.Status.State = "n2", swarm.TaskStateReady
		})
		id := s.current().ID
		s.settle()
		return id
	}

	setState(swarm.NodeStateDown)
	moved := placeElsewhere()
	if got := s.current().ID; got != moved {
		t.Errorf("while the node is down: got task %s, want %s", got, moved)
	}

	setState(swarm.NodeStateReady)
	if got := s.current(); got.ID == moved || got.DesiredState != swarm.TaskStateReady {
		t.Errorf("with the node back: got task %s that should be %s, want a new one that waits",
			got.ID, got.DesiredState)
	}
	s.wantResumed("with the node back", s.first)

	if refused := placeElsewhere(); s.current().ID != refused {
		t.Errorf("after the scheduler has refused the node: got task %s, want %s to stay", s.current().ID, refused)
	}
}

func (s sleeper) changeImage() {
	plantest.Change(s.Swarm, "web", func(v *cluster.Service) {
		v.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "mistyped"}
	})
	s.settle()
}

func TestAnUpdateWakesTheOldVersionFirst(t *testing.T) {
	s := newSleeper(t)
	old := s.current().ID
	s.changeImage()
	s.enter(sleep.Waking)
	if got := s.current(); got.ID != old || got.DesiredState != swarm.TaskStateRunning {
		t.Fatalf("waking: got task %s that should be %s, want %s to start", got.ID, got.DesiredState, old)
	}

	s.run("b" + firstContainer)
	s.enter("")
	if s.current().ID == old {
		t.Fatal("awake: got no new task, want the update to go on")
	}

	s.end(s.current().ID, swarm.TaskStateRejected, "")
	if got := plantest.Get[*cluster.Task](s.Swarm, old); !got.WantsToRun() {
		t.Errorf("after the update has failed: the old task should be %s, want it to serve", got.DesiredState)
	}
}

func TestAnUpdateKeepsATaskThatHasYetToFallAsleep(t *testing.T) {
	s := newSleeper(t)
	s.enter("")
	s.run("b" + firstContainer)
	old := s.current().ID

	plantest.Change(s.Swarm, "web", func(v *cluster.Service) { v.Sleep = &sleep.State{Phase: sleep.Asleep} })
	s.changeImage()
	if got := plantest.Get[*cluster.Task](s.Swarm, old); !got.WantsToRun() {
		t.Errorf("the old task should be %s, want it to serve", got.DesiredState)
	}
}

func TestAnUpdateReplacesWhatCannotWake(t *testing.T) {
	for name, breakWake := range map[string]func(sleeper){
		"no memory": func(s sleeper) {
			plantest.Change(s.Swarm, "web", func(v *cluster.Service) {
				v.Sleep = &sleep.State{Phase: sleep.Asleep, Shortage: "no memory"}
			})
		},
		"no node": func(s sleeper) {
			plantest.Change(s.Swarm, s.current().ID, func(t *cluster.Task) {
				t.Status.State, t.Status.Err = swarm.TaskStatePending, "no suitable node"
			})
		},
		"a crash": func(s sleeper) {
			s.enter(sleep.Waking)
			s.end(s.current().ID, swarm.TaskStateFailed, "")
		},
	} {
		s := newSleeper(t)
		s.changeImage()
		breakWake(s)
		s.settle()
		if got := s.current().Spec.ContainerSpec.Image; got != "mistyped" {
			t.Errorf("%s: got a task of the image %q, want the new image", name, got)
		}
	}
}
