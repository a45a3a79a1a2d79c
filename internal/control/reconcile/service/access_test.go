package service_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// Changing the devices label replaces the tasks; changing an ordinary label does not.
func TestNewDevicesAreAnUpdate(t *testing.T) {
	r := newRollout(t, 2, swarm.UpdateConfig{Parallelism: 1, Monitor: time.Second})
	sw := &cluster.Swarm{}
	sw.Spec.Labels = map[string]string{cluster.LabelAllowPrivileged: "true"}
	r.Put(sw)

	before := r.Tasks("web")
	label := func(labels map[string]string) {
		plantest.Change(r.Swarm, "web", func(s *cluster.Service) { s.Spec.Labels = labels })
		r.settle()
		for range 4 {
			r.step("")
		}
	}
	label(map[string]string{"a": "b"})
	if d := cmp.Diff(len(before), len(r.Tasks("web"))); d != "" {
		t.Errorf("an unrelated label created tasks: %s", d)
	}

	label(map[string]string{cluster.LabelDevices: "/dev/fuse"})
	running := 0
	for _, task := range r.Tasks("web") {
		if task.WantsToRun() {
			running++
			if task.Access == nil || len(task.Access.Devices) != 1 {
				t.Errorf("task %s has %+v", task.ID, task.Access)
			}
		}
	}

	if running != 2 {
		t.Errorf("%d tasks run", running)
	}
}
