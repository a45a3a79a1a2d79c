package policy

import (
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
)

// Cost returns what a task counts against the totals of p. Swap counts as memory. A tmpfs needs no count, since the
// kernel charges its pages to the task's memory.
func Cost(p *cluster.PolicySpec, t *swarm.TaskSpec) cluster.Amounts {
	cost := Limits(p, t)
	if swap := swapOf(t); swap != nil && *swap > 0 {
		return cost.Plus(cluster.Amounts{MemoryBytes: *swap})
	}
	return cost
}

// measureUse returns the most tasks that a service may have at a time under p, and the sum of their costs.
func measureUse(snap *store.Snapshot, p *cluster.PolicySpec, s *cluster.Service) (tasks uint64, used cluster.Amounts) {
	spec := Fill(p, s.Spec)
	var each cluster.Amounts
	for _, t := range append(s.Templates(), &spec.TaskTemplate) {
		each = each.Max(Cost(p, t))
	}

	tasks = countReplicas(snap, s, &spec)
	tasks += countExtraTasks(&spec, tasks)
	used = each.Times(tasks)

	for t := range snap.SideTasks(s.ID) {
		if t.IsOneOff() && !t.Ended() && t.WantsToRun() {
			tasks++
			used = used.Plus(Cost(p, &t.Spec))
		}
	}

	return tasks, used
}

// countReplicas returns how many replicas s, whose filled spec is given, can come to run without an update.
func countReplicas(snap *store.Snapshot, s *cluster.Service, spec *swarm.ServiceSpec) uint64 {
	if spec.Mode.Global != nil || spec.Mode.GlobalJob != nil {
		return countNodes(snap, constraintsOf(&spec.TaskTemplate))
	}
	if a, _ := cluster.AutoscaleOf(spec); a != nil && s.Replicas() > 0 {
		return a.Max
	}
	return s.ConcurrentTasks()
}

// countExtraTasks returns how many tasks an update runs beside the replicas. Steps end before the others begin.
func countExtraTasks(spec *swarm.ServiceSpec, replicas uint64) (extra uint64) {
	if replicas == 0 {
		return 0
	}

	for _, u := range []*swarm.UpdateConfig{spec.UpdateConfig, spec.RollbackConfig} {
		switch {
		case u == nil || u.Order != swarm.UpdateOrderStartFirst:
		case u.Parallelism == 0:
			extra = replicas
		default:
			extra = max(extra, min(u.Parallelism, replicas))
		}
	}

	if canaries, _ := cluster.CanariesOf(spec); canaries != nil {
		extra += uint64(canaries.Tasks)
	}
	if len(cluster.HooksOf(&spec.TaskTemplate, cluster.LabelPreStart)) > 0 {
		extra = max(extra, 1)
	}
	return extra
}

// sumUse returns the use of the services under p. Previews get only the room that production leaves, so they count
// against other previews and never against production.
func sumUse(snap *store.Snapshot, p *cluster.PolicySpec, withPreviews bool) (sum cluster.Amounts) {
	for s := range store.List[*cluster.Service](snap) {
		isCounted := withPreviews || snap.PreviewOf(s) == nil
		if isCounted && Governs(snap, p, stackOf(s)) {
			_, used := measureUse(snap, p, s)
			sum = sum.Plus(used)
		}
	}
	return sum
}

func listExceeded(p *cluster.PolicySpec, used cluster.Amounts) (exceeded []cluster.Resource) {
	for _, r := range cluster.Resources {
		if total := *r.In(&p.Total); total > 0 && *r.In(&used) > total {
			exceeded = append(exceeded, r)
		}
	}
	return exceeded
}

func hasTotals(p *cluster.PolicySpec) bool { return p != nil && p.Total != cluster.Amounts{} }

// CheckQuota refuses a service that grows beyond a total of its policy. snap must have s. old may be nil.
func CheckQuota(snap *store.Snapshot, s, old *cluster.Service) error {
	p := For(snap, stackOf(s))
	if p == nil {
		return nil
	}

	var before cluster.Amounts
	if old != nil && Governs(snap, p, stackOf(old)) {
		_, before = measureUse(snap, p, old)
		if err := checkHeldGrowth(snap, p, s, old); err != nil {
			return err
		}
	}

	tasks, own := measureUse(snap, p, s)
	growth := own.Minus(before)
	if !hasTotals(p) || growth == (cluster.Amounts{}) {
		return nil
	}

	used := sumUse(snap, p, snap.PreviewOf(s) != nil)
	for _, r := range listExceeded(p, used) {
		if *r.In(&growth) > 0 {
			subject := fmt.Sprintf("service %s, with up to %s at a time,", s.Spec.Name, text.Count(int(tasks), "task"))
			return refuseExcess(p, r, subject, own, used)
		}
	}
	return nil
}

// checkHeldGrowth refuses more replicas while these would be made from a template that predates the policy.
func checkHeldGrowth(snap *store.Snapshot, p *cluster.PolicySpec, s, old *cluster.Service) error {
	inForce, _ := s.InForce()
	lack := findLack(p, &inForce.Spec.TaskTemplate, inForce.Spec.Labels)
	if lack == "" || countReplicas(snap, s, &s.Spec) <= countReplicas(snap, old, &old.Spec) {
		return nil
	}

	return refusal("service %s can get no more replicas while its tasks lack the %s of policy %s: "+
		"let an update finish first"+guidePointer, s.Spec.Name, lack, p.Stacks)
}

// CheckRoom returns an error unless the totals of a stack's policy have room for something beside the services.
func CheckRoom(snap *store.Snapshot, stack, subject string, cost cluster.Amounts) error {
	p := For(snap, stack)
	if !hasTotals(p) {
		return nil
	}

	used := sumUse(snap, p, snap.Preview(stack) != nil).Plus(cost)
	if exceeded := listExceeded(p, used); len(exceeded) > 0 {
		return refuseExcess(p, exceeded[0], subject, cost, used)
	}
	return nil
}

// refuseExcess returns the error for a subject whose own use brings that of all to more than the total. It is a
// Conflict, after which a deploy tries again once its other services have made room.
func refuseExcess(p *cluster.PolicySpec, r cluster.Resource, subject string, own, all cluster.Amounts) error {
	left := p.Total.Minus(all.Minus(own))
	return errdefs.ErrConflict.WithMessage(fmt.Sprintf(
		"%s exceeds the %s of policy %s: it needs %s, and %s of %s are left: "+
			"lower limits or replicas, or ask an admin; see 'shoal policy inspect'"+guidePointer,
		subject, r.Title, p.Stacks, r.Format(*r.In(&own)), r.Format(*r.In(&left)), r.Format(*r.In(&p.Total))))
}
