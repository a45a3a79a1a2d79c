package sim

import (
	"fmt"
	"maps"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/policy"
)

// policyPattern covers two of the three stacks.
const policyPattern = "shop*"

var policyStacks = []string{"shop", "shop-eu", "bank"}

// changePolicy sets a random policy, or removes it. Nothing checks the use first, here or when a service is written,
// so the scheduler alone has to keep the total.
func (w *world) changePolicy() {
	spec := cluster.PolicySpec{
		Stacks:  policyPattern,
		Default: cluster.Amounts{Pids: 1 + w.rng.Int64N(2)},
		Total:   cluster.Amounts{Pids: 2 + w.rng.Int64N(14)},
	}
	if w.rng.IntN(3) == 0 {
		spec.Constraints = []string{"node.labels.zone != a"}
	}

	removes := w.rng.IntN(5) == 0
	w.update(fmt.Sprintf("policy set %+v (or rm: %v)", spec, removes), func(tx *store.Tx) error {
		switch old, exists := store.Get[*cluster.Policy](tx.Snapshot, policyPattern); {
		case !exists:
			tx.Write(store.Create(&cluster.Policy{Spec: spec}))
		case removes:
			tx.Write(store.Delete(old))
		default:
			tx.Write(store.PutSpec(&cluster.Policy{Meta: old.Meta, Spec: spec}))
		}
		return nil
	})
}

// joinStack puts a new service into a random stack, in a run with policies.
func (w *world) joinStack(s *cluster.Service) {
	if !w.opts.Policies {
		return
	}

	labels := map[string]string{cluster.LabelStack: policyStacks[w.rng.IntN(len(policyStacks))]}
	maps.Copy(labels, s.Spec.Labels)
	s.Spec.Labels = labels
	if t := &s.Spec.TaskTemplate; t.Resources == nil { // the checks expect a reservation in any resources
		t.Resources = &swarm.ResourceRequirements{Reservations: &swarm.Resources{NanoCPUs: 1e7}}
	}

	fillFromPolicy(w.snapshot(), s)
}

func fillFromPolicy(snap *store.Snapshot, s *cluster.Service) {
	s.Spec = policy.Fill(policy.For(snap, s.Spec.Labels[cluster.LabelStack]), s.Spec)
}

// exceedsTotal reports whether t and the other tasks that count have more PIDs than their policy allows. It is
// deliberately independent of package policy.
func exceedsTotal(snap *store.Snapshot, t *cluster.Task, counts func(*cluster.Task) bool) bool {
	isCovered := func(t *cluster.Task) bool { return t.Labels[cluster.LabelStack] != "bank" }
	p, ok := store.Get[*cluster.Policy](snap, policyPattern)
	if !ok || !isCovered(t) {
		return false
	}

	pidsOf := func(t *cluster.Task) int64 {
		if limits := t.Spec.Resources.Limits; limits != nil {
			return limits.Pids
		}
		return p.Spec.Default.Pids
	}

	addedBy := func(t *cluster.Task) int64 {
		if old := taskOf(snap, t.Predecessor); old != nil && counts(old) { // the two never run at once
			return max(pidsOf(t)-pidsOf(old), 0)
		}
		return pidsOf(t)
	}

	sum := addedBy(t) // it may not be stored yet
	for o := range store.List[*cluster.Task](snap) {
		if o.ID != t.ID && isCovered(o) && counts(o) {
			sum += addedBy(o)
		}
	}
	return sum > p.Spec.Total.Pids
}

// checkTotal checks that a newly placed task fits its policy, as far as the latest planning round could know.
func (ck *checker) checkTotal(snap *store.Snapshot, t *cluster.Task) {
	p, ok := store.Get[*cluster.Policy](snap, policyPattern)
	if !ok || ck.changedSinceRound(p) {
		return
	}

	wasRunning := func(o *cluster.Task) bool {
		n, _ := store.Get[*cluster.Node](snap, o.NodeID)
		return snap.MayBeRunning(o) && !ck.changedSinceRound(n)
	}
	if exceedsTotal(snap, t, wasRunning) {
		ck.world.failf("task %s was placed beyond the total of its policy", t.ID)
	}
}
