package restorepoint

import (
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/stack/drift"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// CheckRestart returns an error if a task that a restore would stop could not start again. snap has the restored specs,
// and still the tasks of today.
func CheckRestart(snap *store.Snapshot, stack string, now time.Time) error {
	task, obstacle := placement.FindStranded(snap, snap.StackServices(stack), now)
	if task == nil {
		return nil
	}
	return apierr.Refusal("%s would stop and not start again: %s", task.ServiceName, obstacle)
}

// describeServiceChanges returns the plan's notes on the services that a restore changes, and the jobs that it runs.
func describeServiceChanges(snap *store.Snapshot, r *cluster.Rollout) (notes []string) {
	var changed, jobs []string
	for _, c := range r.Changes {
		known := drift.Service{Live: c.Spec}
		old, exists := store.Get[*cluster.Service](snap, c.ID)
		if exists {
			known.Deployed = &old.Spec
		}
		if !exists && c.Spec == nil { // an earlier rollout has removed it
			continue
		}

		if what := describeChanges(drift.Find(known)); what != "" {
			changed = strlist.AddSorted(changed, c.Name+" ("+what+")")
		}
		if c.Spec != nil && cluster.IsJob(c.Spec) && !cluster.Scheduled(c.Spec) {
			if count := rollout.TaskCount(c.Spec); count == nil || *count > 0 {
				jobs = strlist.AddSorted(jobs, c.Name)
			}
		}
	}

	if len(changed) > 0 {
		notes = append(notes, "Services that change: "+text.ListSome(changed, 10)+".")
	}
	if len(jobs) > 0 {
		notes = append(notes, "Jobs that run again: "+text.ListSome(jobs, 10)+".")
	}
	return notes
}

// describeDowntime returns the plan's notes on how long the stack will be down. No service starts before all tasks have
// stopped.
func describeDowntime(snap *store.Snapshot, stack string) (notes []string) {
	var longest time.Duration
	var slowest string
	var silent []string
	for _, s := range snap.StackServices(stack) {
		for t := range snap.TasksByService(s.ID) {
			if !snap.MayBeRunning(t) {
				continue
			}

			if stop := reconcile.LongestStop(t); stop > longest {
				longest, slowest = stop, s.Spec.Name
			}
			if n, _ := snap.Node(t.NodeID); n != nil && n.IsStopped() {
				silent = strlist.AddSorted(silent, homes.Hostname(snap, n.ID))
			}
		}
	}

	if slowest != "" {
		notes = append(notes, fmt.Sprintf("The stack is down for one restart, plus up to %s if %s is slow to stop.",
			longest.Round(time.Second), slowest))
	}
	for _, host := range slices.Compact(silent) {
		notes = append(notes, "The daemon on "+host+" is stopped. The stack stays down until that returns, "+
			"or its node counts as down, which can take minutes. Start it first.")
	}
	return notes
}
