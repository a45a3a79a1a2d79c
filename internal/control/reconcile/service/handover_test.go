package service_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/reap"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

// The states in which the pull of a new task's image may leave it.
const (
	pullHangs    = swarm.TaskStatePreparing
	pullFails    = swarm.TaskStateRejected
	pullSucceeds = swarm.TaskStateReady
)

// runWithPulls runs the scheduler and the agents for some seconds, and returns how few tasks served at worst.
func (r *rollout) runWithPulls(seconds int, pull swarm.TaskState) (fewest int) {
	r.Helper()
	fewest = r.running()
	for range seconds {
		for _, t := range r.Tasks("web") {
			switch {
			case !t.OccupiesNode():
			case !t.WantsToRun():
				r.setState(t, swarm.TaskStateShutdown)
			case cluster.StateBefore(t.Status.State, swarm.TaskStateReady):
				r.setState(t, pull)
			case t.DesiredState == swarm.TaskStateRunning:
				r.setState(t, swarm.TaskStateRunning)
			}
		}

		time.Sleep(time.Second)
		r.Now = time.Now()
		r.Settle(service.Planner{}, placement.Planner{}, reap.Planner{})
		fewest = min(fewest, r.running())
	}
	return fewest
}

func (r *rollout) wantedTasks() []*cluster.Task {
	return slices.DeleteFunc(r.Tasks("web"), func(t *cluster.Task) bool { return !t.WantsToRun() })
}

func (r *rollout) expect(state swarm.UpdateState, images string) {
	r.Helper()
	if got, message := r.status(); got != state || r.runningImages() != images {
		r.Fatalf("got %s (%s) with %q, want %s with %q; tasks: %q",
			got, message, r.runningImages(), state, images, describeTasks(r.Swarm, "web"))
	}
}

func neverRestarted(v *cluster.Service) {
	v.Spec.TaskTemplate.RestartPolicy.Condition = swarm.RestartPolicyConditionNone
}

func withHostPort(v *cluster.Service) {
	p := swarm.PortConfig{TargetPort: 80, PublishedPort: 80, PublishMode: swarm.PortConfigPublishModeHost}
	v.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{p}}
}

func reserving(gib int64) func(*cluster.Service) {
	return func(v *cluster.Service) {
		reserved := &swarm.Resources{MemoryBytes: gib << 30}
		v.Spec.TaskTemplate.Resources = &swarm.ResourceRequirements{Reservations: reserved}
	}
}

func joiningANetwork(v *cluster.Service) {
	v.Spec.TaskTemplate.ContainerSpec.Labels = map[string]string{cluster.LabelNetworkOf: "vpn"}
}

func TestOldTasksServeUntilTheImageIsThere(t *testing.T) {
	onePerNode := func(v *cluster.Service) { v.Spec.TaskTemplate.Placement = &swarm.Placement{MaxReplicas: 1} }
	startFirst := func(v *cluster.Service) { v.Spec.UpdateConfig.Order = swarm.UpdateOrderStartFirst }

	for name, changes := range map[string][]func(*cluster.Service){
		"replicated":               nil,
		"global":                   {global},
		"never restarted":          {neverRestarted},
		"global with a host port":  {global, withHostPort},
		"a host port":              {withHostPort},
		"full nodes":               {reserving(8)},
		"a full quota":             {labelled(cluster.LabelStack, "full")},
		"one per node":             {onePerNode},
		"a shared namespace":       {joiningANetwork, reserving(8)},
		"start-first without room": {startFirst, withHostPort},
		"the default without room": {safelyRouted, reserving(8)},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRollout(t, 3, swarm.UpdateConfig{Parallelism: 1}, changes...)
				r.Put(&cluster.Policy{Spec: cluster.PolicySpec{
					Stacks: "full", Default: cluster.Amounts{Pids: 1}, Total: cluster.Amounts{Pids: 3},
				}})

				r.setImage("hello:2")
				r.runWithPulls(100, pullHangs)
				r.expect(swarm.UpdateStateUpdating, "3 hello:1")

				r.runWithPulls(5, pullFails)
				r.runWithPulls(10, pullSucceeds) // a paused update does not go on by itself
				r.expect(swarm.UpdateStatePaused, "3 hello:1")

				r.setImage("hello:2")
				if fewest := r.runWithPulls(30, pullSucceeds); fewest != 2 {
					t.Errorf("at worst %d tasks served, want 2", fewest)
				}
				r.expect(swarm.UpdateStateCompleted, "3 hello:2")
			})
		})
	}
}

func TestASlowPullDoesNotShortenTheWaitForTheOldTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollout(t, 1, swarm.UpdateConfig{})
		r.setImage("hello:2")
		r.runWithPulls(100, pullHangs)
		r.runWithPulls(1, pullSucceeds)

		if wanted := r.wantedTasks(); len(wanted) != 1 || wanted[0].DesiredState != swarm.TaskStateReady {
			t.Errorf("got %q, want the new task to wait while the old one stops", describeTasks(r.Swarm, "web"))
		}
	})
}

func TestARegistryThatRecoversDoesNotStopAllTasksAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollout(t, 3, swarm.UpdateConfig{Parallelism: 1, FailureAction: swarm.UpdateFailureActionContinue})
		r.setImage("hello:2")
		r.runWithPulls(10, pullFails)
		r.expect(swarm.UpdateStateUpdating, "3 hello:1")

		if fewest := r.runWithPulls(30, pullSucceeds); fewest != 2 {
			t.Errorf("at worst %d tasks served, want 2", fewest)
		}
		r.expect(swarm.UpdateStateCompleted, "3 hello:2")
	})
}

func TestAnUpdateThatLeavesOldTasksIsNotComplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollout(t, 2, swarm.UpdateConfig{FailureAction: swarm.UpdateFailureActionContinue}, neverRestarted)
		r.setImage("hello:2")
		r.runWithPulls(10, pullFails)
		r.expect(swarm.UpdateStatePaused, "2 hello:1")
	})
}

func TestARollbackAfterAFailedPullStopsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollout(t, 2, swarm.UpdateConfig{FailureAction: swarm.UpdateFailureActionRollback})
		r.setImage("hello:2")
		r.runWithPulls(10, pullFails) // so no task can have been started again
		r.expect(swarm.UpdateStateRollbackCompleted, "2 hello:1")
	})
}

func TestASuccessorLeavesTheNodesOtherRoomFree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollout(t, 3, swarm.UpdateConfig{}, reserving(5))
		r.setImage("hello:2")
		r.runWithPulls(2, pullHangs)
		r.Service("db", 4, reserving(3))
		r.runWithPulls(2, pullHangs)

		if unplaced := slices.DeleteFunc(r.Tasks("db"), (*cluster.Task).OccupiesNode); len(unplaced) != 1 {
			t.Errorf("got %q, want one task on each of the three nodes", describeTasks(r.Swarm, "db"))
		}
	})
}

func TestAProbeNeverStarts(t *testing.T) {
	for name, change := range map[string]func(*cluster.Service){
		"a shared namespace": joiningANetwork,
		"a new slot volume":  mounting(mount.Mount{Type: mount.TypeVolume, Source: "web.{{.Task.Slot}}.v", Target: "/v"}),
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRollout(t, 1, swarm.UpdateConfig{})
			plantest.Change(r.Swarm, "web", change)
			r.runWithPulls(2, pullHangs)

			probes := slices.DeleteFunc(r.Tasks("web"), func(t *cluster.Task) bool { return !t.IsProbe })
			if len(probes) != 1 {
				t.Fatalf("%s: got %d probes, want 1", name, len(probes))
			}

			r.runWithPulls(15, pullSucceeds)
			r.expect(swarm.UpdateStateCompleted, "1 hello:1")
			if got := r.wantedTasks()[0]; got.IsProbe || got.NodeID != probes[0].NodeID {
				t.Errorf("%s: got %+v, want a real task on the probe's node %s", name, got, probes[0].NodeID)
			}
		})
	}
}

func TestStartFirstYieldsToAVolumeOfTheImage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollout(t, 1, swarm.UpdateConfig{}, safelyRouted)
		r.setImage("hello:2")
		r.runWithPulls(2, pullSucceeds)
		r.expect(swarm.UpdateStateUpdating, "1 hello:1")

		plantest.Change(r.Swarm, r.Tasks("web")[1].ID, func(t *cluster.Task) {
			t.Status.Message = cluster.MessageNeedsVolume
		})
		r.settle()
		r.expect(swarm.UpdateStateUpdating, "")
	})
}

func TestAllNodesPullAtOnceAfterAFailedUpdate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollout(t, 3, swarm.UpdateConfig{}, global, withHostPort, mounting(dataVolume))
		r.setImage("hello:nope")
		r.runWithPulls(3, pullFails)
		r.setImage("hello:2")
		r.runWithPulls(3, pullHangs)

		pulling := slices.DeleteFunc(r.wantedTasks(), func(t *cluster.Task) bool { return t.Status.State != pullHangs })
		if len(pulling) != 3 {
			t.Errorf("got %q, want a pull on each node", describeTasks(r.Swarm, "web"))
		}
	})
}
