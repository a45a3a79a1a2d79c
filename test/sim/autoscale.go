package sim

import (
	"fmt"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// reservedNanoCPUs is the CPU reservation of each task of an autoscaled service.
const reservedNanoCPUs = 1e8

// maybeAutoscale enables autoscaling for one in three services. It returns the flags for the trace.
func (w *world) maybeAutoscale(s *cluster.Service) string {
	if w.rng.IntN(3) > 0 {
		return ""
	}

	minReplicas := 1 + w.rng.IntN(3)
	s.Spec.Labels = map[string]string{
		cluster.LabelScaleMin:        fmt.Sprint(minReplicas),
		cluster.LabelScaleMax:        fmt.Sprint(minReplicas + w.rng.IntN(6)),
		cluster.LabelScaleCPU:        "50",
		cluster.LabelScaleDownWindow: fmt.Sprintf("%ds", w.rng.IntN(40)),
		cluster.LabelScaleUpWindow:   fmt.Sprintf("%ds", w.rng.IntN(20)),
	}
	s.Spec.TaskTemplate.Resources = &swarm.ResourceRequirements{
		Reservations: &swarm.Resources{NanoCPUs: reservedNanoCPUs},
	}
	return fmt.Sprintf(" --label %v", s.Spec.Labels)
}

// changeLoad sets the total CPU usage of a service's tasks to a random value.
func (w *world) changeLoad(id string) {
	if w.loads == nil {
		w.loads = map[string]int64{}
	}

	w.loads[id] = int64(w.rng.IntN(6)) * reservedNanoCPUs
	w.tracef("the tasks of %s use %d", id, w.loads[id])
}

// taskUsage returns a task's share of its service's load, if m is the leader and the task's node is connected.
func (w *world) taskUsage(m *manager, id string) (cluster.Usage, bool) {
	t := taskOf(w.snapshot(), id)
	if m != w.leader || t == nil || t.Status.State != swarm.TaskStateRunning {
		return cluster.Usage{}, false
	}

	a := w.agents[t.NodeID]
	if a == nil || !a.alive || !a.connected {
		return cluster.Usage{}, false
	}

	n := int64(0)
	for o := range w.snapshot().TasksByService(t.ServiceID) {
		if o.Status.State == swarm.TaskStateRunning {
			n++
		}
	}

	return cluster.Usage{At: m.store.Now(), NanoCPUs: w.loads[t.ServiceID] / n}, true
}

// checkScaling checks a change to an autoscaled service's replica count.
func (ck *checker) checkScaling(old, s *cluster.Service) {
	if !cluster.Autoscales(&s.Spec) || s.Replicas() == 0 {
		return
	}

	w := ck.world
	policy, err := cluster.AutoscaleOf(&s.Spec)
	if err != nil {
		w.failf("service %s: %v", s.ID, err)
	}

	if n := s.Replicas(); n < policy.Min || n > policy.Max {
		w.failf("service %s has %d replicas, not %d to %d", s.ID, n, policy.Min, policy.Max)
	}

	if old == nil || old.Scale == nil || s.Scale == nil || s.Scale.ChangedAt.Equal(old.Scale.ChangedAt) {
		return
	}

	w.stats.Scaled++
	w.tracef("  ~ service %s: %d replicas, had %d: %s",
		s.ID, s.Scale.Replicas, old.Scale.Replicas, s.Scale.Decisions[len(s.Scale.Decisions)-1].Reason)
	if s.Version == old.Version && s.Scale.ChangedAt.Sub(old.Scale.ChangedAt) < 15*time.Second {
		w.failf("service %s was scaled twice within %s", s.ID, s.Scale.ChangedAt.Sub(old.Scale.ChangedAt))
	}

	if s.Version != old.Version || s.Scale.Replicas >= old.Scale.Replicas {
		return
	}

	for _, p := range old.Scale.Wanted { // no higher recommendation within the scale-down window
		if p.At.After(s.Scale.ChangedAt.Add(-policy.DownWindow)) && p.Replicas > s.Scale.Replicas {
			w.failf("service %s went down to %d although %d were wanted at %s",
				s.ID, s.Scale.Replicas, p.Replicas, p.At)
		}
	}
}

// autoscaleSettleTime is the longest that autoscaling takes to converge: the longest window plus a few steps.
const autoscaleSettleTime = 2 * time.Minute

func (w *world) hasAutoscaledService() bool {
	for s := range store.List[*cluster.Service](w.snapshot()) {
		if s.Scale != nil {
			return true
		}
	}
	return false
}
