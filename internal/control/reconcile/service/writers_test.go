package service_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

var (
	dataVolume     = mount.Mount{Type: mount.TypeVolume, Source: "data", Target: "/data"}
	readOnlyVolume = mount.Mount{Type: mount.TypeVolume, Source: "data", Target: "/data", ReadOnly: true}
	slotVolume     = mount.Mount{Type: mount.TypeVolume, Source: "data{{.Task.Slot}}", Target: "/data"}
	taskVolume     = mount.Mount{Type: mount.TypeVolume, Source: "data{{.Task.ID}}", Target: "/data"}
	sharedFolder   = mount.Mount{Type: mount.TypeBind, Source: "/nfs", Target: "/data"}
	scratch        = mount.Mount{Type: mount.TypeTmpfs, Target: "/data"}
)

func mounting(mounts ...mount.Mount) func(*cluster.Service) {
	return func(v *cluster.Service) { v.Spec.TaskTemplate.ContainerSpec.Mounts = mounts }
}

func labelled(key, value string) func(*cluster.Service) {
	return func(v *cluster.Service) { v.Spec.Labels = map[string]string{key: value} }
}

func asItIs(*cluster.Service) {}

// newDataRollout returns a running start-first service that follows its data.
func newDataRollout(t testing.TB, replicas uint64, change ...func(*cluster.Service)) *rollout {
	follow := func(v *cluster.Service) { v.DefaultData = cluster.DataFollow }
	config := swarm.UpdateConfig{Parallelism: 1, Order: swarm.UpdateOrderStartFirst}
	r := newRollout(t, replicas, config, append(change, follow)...)
	r.Put(&cluster.Swarm{Level: cluster.Level})
	return r
}

// mayRun returns the tasks that run or are free to start.
func (r *rollout) mayRun() []*cluster.Task {
	return slices.DeleteFunc(r.Tasks("web"), func(t *cluster.Task) bool {
		return t.Ended() || t.Status.State != swarm.TaskStateRunning && t.DesiredState != swarm.TaskStateRunning
	})
}

func TestStartFirstMakesNoSecondWriter(t *testing.T) {
	for _, tt := range []struct {
		name       string
		old, next  mount.Mount
		change     func(*cluster.Service)
		stopsFirst bool
	}{
		{"a volume", dataVolume, dataVolume, asItIs, true},
		{"a volume of the slot", slotVolume, slotVolume, asItIs, true},
		{"a global service", dataVolume, dataVolume, global, true},
		{"the label says false", dataVolume, dataVolume, labelled(cluster.LabelOverlap, "false"), true},
		{"the label says true", dataVolume, dataVolume, labelled(cluster.LabelOverlap, "true"), false},
		{"any node", dataVolume, dataVolume, labelled(cluster.LabelData, cluster.DataAny), false},
		{"the new one only reads", dataVolume, readOnlyVolume, asItIs, false},
		{"the old one only reads", readOnlyVolume, dataVolume, asItIs, false},
		{"another volume", dataVolume, slotVolume, asItIs, false},
		{"a volume of the task", taskVolume, taskVolume, asItIs, false},
		{"a bind mount", sharedFolder, sharedFolder, asItIs, false},
	} {
		for _, state := range []swarm.UpdateState{swarm.UpdateStateUpdating, swarm.UpdateStateRollbackStarted} {
			t.Run(tt.name+", "+string(state), func(t *testing.T) {
				r := newDataRollout(t, 1, mounting(tt.old), tt.change)
				before := len(r.mayRun())
				plantest.Change(r.Swarm, "web", func(v *cluster.Service) {
					mounting(tt.next)(v)
					v.Spec.TaskTemplate.ForceUpdate++
					v.UpdateStatus = &swarm.UpdateStatus{State: state, StartedAt: new(r.Now)}
				})
				r.settle()

				_, message := r.status()
				said := strings.Contains(message, "stop-first, because two tasks would write to volume data")
				if stopped := len(r.mayRun()) == before; stopped != tt.stopsFirst || said != tt.stopsFirst {
					t.Errorf("tasks %q, status %q; want stop-first: %v",
						describeTasks(r.Swarm, "web"), message, tt.stopsFirst)
				}

				for range 15 {
					r.step("")
				}
				if _, message := r.status(); !strings.HasSuffix(message, "completed") {
					t.Errorf("status %q, want it completed", message)
				}
			})
		}
	}
}

// Updates follow each other at any moment, so a new task meets stand-ins and stopping tasks of older specs.
func TestNoSequenceOfUpdatesMakesASecondWriter(t *testing.T) {
	mounts := rapid.SampledFrom([]mount.Mount{dataVolume, dataVolume, readOnlyVolume, scratch})
	rapid.Check(t, func(rt *rapid.T) {
		r := newDataRollout(t, 1, mounting(dataVolume))
		for range 12 {
			task := rapid.SampledFrom(r.Tasks("web")).Draw(rt, "task")
			switch action := rapid.IntRange(0, 3).Draw(rt, "action"); {
			case action == 0:
				plantest.Change(r.Swarm, "web", func(v *cluster.Service) {
					mounting(mounts.Draw(rt, "mount"))(v)
					v.Spec.TaskTemplate.ForceUpdate = rapid.Uint64Range(0, 1).Draw(rt, "force")
					v.UpdateStatus = nil
				})
			case task.Ended():
			case action == 1:
				r.setState(task, swarm.TaskStateFailed)
			case !task.WantsToRun():
				r.setState(task, swarm.TaskStateShutdown)
			case task.DesiredState == swarm.TaskStateRunning:
				r.setState(task, swarm.TaskStateRunning)
			}
			r.settle()

			writers := slices.DeleteFunc(r.mayRun(), func(t *cluster.Task) bool {
				return t.Spec.ContainerSpec.Mounts[0] != dataVolume
			})
			if len(writers) > 1 {
				rt.Fatalf("two writers among %q", describeTasks(r.Swarm, "web"))
			}
		}
	})
}

func TestAllowingTheOverlapRestartsNothing(t *testing.T) {
	r := newDataRollout(t, 1, mounting(dataVolume))
	plantest.Change(r.Swarm, "web", labelled(cluster.LabelOverlap, "true"))
	r.settle()

	if got := describeTasks(r.Swarm, "web"); !slices.Equal(got, []string{"1 running/running n2"}) {
		t.Errorf("got %q, want the first task alone", got)
	}
}

func TestARebalanceStopsAWriterFirst(t *testing.T) {
	noOrder := func(v *cluster.Service) { v.Spec.UpdateConfig = nil }
	for _, tt := range []struct {
		name       string
		mount      mount.Mount
		change     func(*cluster.Service)
		stopsFirst bool
	}{
		{"a bind mount", sharedFolder, noOrder, true},
		{"a bind mount and start-first", sharedFolder, asItIs, false},
		{"a followed volume and start-first", dataVolume, asItIs, true},
		{"read-only", readOnlyVolume, noOrder, false},
		{"tmpfs", scratch, noOrder, false},
	} {
		r := newDataRollout(t, 1, mounting(tt.mount), tt.change)
		plantest.Change(r.Swarm, r.Tasks("web")[0].ID, func(t *cluster.Task) { t.Moving = true })
		r.settle()

		if stopped := len(r.mayRun()) == 1; stopped != tt.stopsFirst || len(r.Tasks("web")) != 2 {
			t.Errorf("%s: tasks %q; want stop-first: %v", tt.name, describeTasks(r.Swarm, "web"), tt.stopsFirst)
		}
	}
}

func TestAServiceWithDataScalesDownFromItsHighestSlot(t *testing.T) {
	nodeDown := func(r *rollout) {
		plantest.Change(r.Swarm, "n2", func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
	}
	crash := func(r *rollout) { setStateInSlot(r.Swarm, "web", 1, swarm.TaskStateFailed) }

	for _, tt := range []struct {
		name   string
		change func(*cluster.Service)
		harm   func(*rollout)
		want   int
	}{
		{"its node is down", asItIs, nodeDown, 1},
		{"it restarts", asItIs, crash, 1},
		{"any node", labelled(cluster.LabelData, cluster.DataAny), crash, 2},
		{"no volume", mounting(), crash, 2},
	} {
		r := newDataRollout(t, 3, mounting(dataVolume), tt.change)
		tt.harm(r)
		r.settle()
		plantest.Change(r.Swarm, "web", func(v *cluster.Service) { *v.Spec.Mode.Replicated.Replicas = 1 })
		r.settle()

		kept := slices.DeleteFunc(r.Tasks("web"), func(t *cluster.Task) bool { return !t.WantsToRun() })
		if len(kept) != 1 || kept[0].Slot != tt.want {
			t.Errorf("%s: tasks %q, want only slot %d", tt.name, describeTasks(r.Swarm, "web"), tt.want)
		}
	}
}

func TestExitZeroFailsAnUpdateOnlyIfTasksShouldRunForever(t *testing.T) {
	for _, tt := range []struct {
		condition swarm.RestartPolicyCondition
		end       swarm.TaskState
		want      swarm.UpdateState
	}{
		{"none", swarm.TaskStateComplete, swarm.UpdateStateCompleted},
		{"on-failure", swarm.TaskStateComplete, swarm.UpdateStateCompleted},
		{"none", swarm.TaskStateFailed, swarm.UpdateStatePaused},
		{"any", swarm.TaskStateComplete, swarm.UpdateStatePaused},
		{"", swarm.TaskStateComplete, swarm.UpdateStatePaused},
	} {
		r := newRollout(t, 2, swarm.UpdateConfig{Parallelism: 1}, func(v *cluster.Service) {
			v.Spec.TaskTemplate.RestartPolicy.Condition = tt.condition
		})
		r.setImage("hello:2")
		for range 6 {
			for _, task := range r.mayRun() {
				if task.Spec.ContainerSpec.Image == "hello:2" {
					r.setState(task, tt.end)
				}
			}
			r.step("")
		}

		if got, message := r.status(); got != tt.want {
			t.Errorf("condition %q, %s: the update is %s (%s), want %s", tt.condition, tt.end, got, message, tt.want)
		}
	}
}
