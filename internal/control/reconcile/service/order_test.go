package service_test

import (
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// safelyRouted gives a service a route and the behavior changes of 0.5.
func safelyRouted(v *cluster.Service) {
	v.Spec.Labels = map[string]string{
		cluster.LabelStack:      "shop",
		cluster.LabelCompatMode: "compose",
		"shoal.http":            "shop.example.com:80",
	}
}

func withoutLabel(key string) func(*cluster.Service) {
	return func(v *cluster.Service) { delete(v.Spec.Labels, key) }
}

// hasDowntime lets a rollout run to its end, and reports whether at some point no task served.
func (r *rollout) hasDowntime() (wasDown bool) {
	for range 12 {
		wasDown = wasDown || r.running() == 0
		r.tick("")
	}
	return wasDown
}

func TestDefaultOrder(t *testing.T) {
	noConfig := func(v *cluster.Service) { v.Spec.UpdateConfig, v.Spec.RollbackConfig = nil, nil }
	updateStopsFirst := func(v *cluster.Service) { v.Spec.UpdateConfig.Order = swarm.UpdateOrderStopFirst }
	rollbackStopsFirst := func(v *cluster.Service) { v.Spec.RollbackConfig.Order = swarm.UpdateOrderStopFirst }

	for _, tt := range []struct {
		name                         string
		change                       func(*cluster.Service)
		downInUpdate, downInRollback bool
	}{
		{"no update_config", noConfig, false, false},
		{"a partial update_config", asItIs, false, false},
		{"stop-first for updates", updateStopsFirst, true, true},
		{"stop-first for rollbacks", rollbackStopsFirst, false, true},
		{"a writable folder", mounting(sharedFolder), true, true},
		{"no route", withoutLabel("shoal.http"), true, true},
		{"the mode swarm", withoutLabel(cluster.LabelCompatMode), true, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRollout(t, 1, swarm.UpdateConfig{Parallelism: 1}, safelyRouted, tt.change)
			r.setImage("hello:2")
			if got := r.hasDowntime(); got != tt.downInUpdate || r.runningImages() != "1 hello:2" {
				t.Errorf("%s: updated to %q with downtime %v, want %v", tt.name, r.runningImages(), got, tt.downInUpdate)
			}

			r.rollBack()
			if got := r.hasDowntime(); got != tt.downInRollback || r.runningImages() != "1 hello:1" {
				t.Errorf("%s: back at %q with downtime %v, want %v", tt.name, r.runningImages(), got, tt.downInRollback)
			}
		})
	}
}

func TestAServiceThatLendsItsNetworkStopsFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollout(t, 1, swarm.UpdateConfig{}, safelyRouted, func(v *cluster.Service) { v.Spec.Name = "shop_web" })
		r.Service("shop_app", 1, labelled(cluster.LabelStack, "shop"), func(v *cluster.Service) {
			v.Spec.TaskTemplate.ContainerSpec.Labels = map[string]string{cluster.LabelNetworkOf: "web"}
		})

		r.setImage("hello:2")
		if !r.hasDowntime() {
			t.Error("got start-first, want stop-first")
		}
	})
}

func TestExitZeroFailsTheUpdateOfARoutedService(t *testing.T) {
	r := newRollout(t, 1, swarm.UpdateConfig{}, safelyRouted, func(v *cluster.Service) {
		v.Spec.TaskTemplate.RestartPolicy.Condition = swarm.RestartPolicyConditionNone
	})
	r.setImage("hello:2")
	for _, task := range r.Tasks("web") {
		if task.Spec.ContainerSpec.Image == "hello:2" {
			r.setState(task, swarm.TaskStateComplete)
		}
	}
	r.step("")

	if state, _ := r.status(); state != swarm.UpdateStatePaused || r.runningImages() != "1 hello:1" {
		t.Errorf("the update is %s with %q, want it paused with the old task", state, r.runningImages())
	}
}
