package rollout

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/cluster/template"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/monitor/status"
	"shoal.dev/shoal/internal/volume/homes"
)

// HasMigrationHooks reports whether a service has pre_start hooks that count as migrations. The hooks of a scheduled
// job do not.
func HasMigrationHooks(spec *swarm.ServiceSpec) bool {
	return !cluster.Scheduled(spec) && len(cluster.HooksOf(&spec.TaskTemplate, cluster.LabelPreStart)) > 0
}

// HasMigrations reports whether a service has pre_start hooks, or other services wait for its completion.
func (all Specs) HasMigrations() bool {
	for _, spec := range all {
		if HasMigrationHooks(&spec) {
			return true
		}
	}
	return len(all.Awaited()) > 0
}

// FindReplacedVolume returns a volume that the earlier specs write to, and in whose place these have another, or "".
func (all Specs) FindReplacedVolume(earlier Specs) string {
	isWritten, hasVolume := map[string]bool{}, map[string]bool{}
	for _, spec := range all {
		for target, volume := range template.WrittenVolumes(&spec) {
			isWritten[volume], hasVolume[target] = true, true
		}
	}

	found := ""
	for name, spec := range earlier {
		if _, stays := all[name]; !stays && !all.hasServiceBeyond(earlier) {
			continue // it is removed or left out, and not renamed
		}

		for target, volume := range template.WrittenVolumes(&spec) {
			if hasVolume[target] && !isWritten[volume] {
				found = max(found, volume) // the same one in any order
			}
		}
	}
	return found
}

func (all Specs) hasServiceBeyond(others Specs) bool {
	for name := range all {
		if _, exists := others[name]; !exists {
			return true
		}
	}
	return false
}

// listMigrators returns a stack's services that have pre_start hooks, or whose completion other services wait for.
func listMigrators(snap *store.Snapshot, stack string) (migrators []*cluster.Service) {
	services, specs := snap.StackServices(stack), Specs{}
	for _, s := range services {
		specs[s.Spec.Name] = s.Spec
	}

	awaited := specs.Awaited()
	for _, s := range services {
		if awaited[s.Spec.Name] || HasMigrationHooks(&s.Spec) {
			migrators = append(migrators, s)
		}
	}
	return migrators
}

// NeededMark returns the last migration that a stack's running code needs. It is zero for a stack without migrations.
func NeededMark(snap *store.Snapshot, name string) (needed cluster.DataMark) {
	migrators := listMigrators(snap, name)
	if len(migrators) == 0 {
		return needed
	}

	stack, _ := store.Get[*cluster.Stack](snap, name)
	inForce := cmp.Or(stack, &cluster.Stack{}).OutcomeInForce()
	if !inForce.DataMark.IsZero() {
		return inForce.DataMark
	}

	// Versions before 0.5 recorded no marks, but the tasks of their last migrations are still there.
	for _, s := range migrators {
		for _, t := range listMigrationTasks(snap, s) {
			if t.Status.State == swarm.TaskStateComplete && t.EndedAt.After(needed.At) {
				needed.At = t.EndedAt
			}
		}
	}
	for _, revision := range snap.Revisions(name) {
		if !needed.IsZero() && (needed.Revision == 0 || revision.CreatedAt.Before(needed.At)) {
			needed.Revision = cluster.RevisionNumber(&revision.Spec)
		}
	}

	if needed.Revision == 0 { // Docker's client has deployed it, and would never repeat the migrations
		return cluster.DataMark{}
	}
	return needed
}

func listMigrationTasks(snap *store.Snapshot, s *cluster.Service) []*cluster.Task {
	if !HasMigrationHooks(&s.Spec) {
		return slices.Collect(snap.TasksByService(s.ID))
	}
	return slices.DeleteFunc(slices.Collect(snap.SideTasks(s.ID)), func(t *cluster.Task) bool { return !t.IsHook() })
}

// ListUnmigrated returns the sorted names of a stack's volumes whose restored data is older than its [NeededMark].
func ListUnmigrated(snap *store.Snapshot, name string) (volumes []string) {
	stack, _ := store.Get[*cluster.Stack](snap, name)
	stack = cmp.Or(stack, &cluster.Stack{})

	for v := range store.List[*cluster.Volume](snap) {
		mark, isRestored := stack.RestoredMark(v)
		if !isRestored || !slices.Contains(v.Owners, cluster.StackOwner(name)) || !mark.Lacks(NeededMark(snap, name)) {
			continue
		}

		// No code runs on a volume that the stack has left behind.
		mountsIt := func(s *cluster.Service) bool { return homes.MountsVolume(s, v) }
		if slices.ContainsFunc(snap.StackServices(name), mountsIt) {
			volumes = append(volumes, v.Name)
		}
	}

	slices.Sort(volumes)
	return slices.Compact(volumes)
}

// HasMigrated reports whether the rollout has migrations, and all of them have succeeded.
func (v *View) HasMigrated() bool {
	if v.rollout.IsRollback || len(v.rollout.Undo) > 0 {
		return false
	}

	hasMigration := false
	for _, c := range v.rollout.Changes {
		if !isMigration(c) {
			continue
		}

		// A failed hook also ends the wait for it, if the service's own failure_action rolls the service back.
		s := v.services[c.Name]
		if v.hasOpenMigrations(c) || s == nil || transition.IsRollback(s) || status.UpdateFailed(&s.Service) {
			return false
		}
		hasMigration = true
	}
	return hasMigration
}

// RunsAllMigrations reports whether the rollout includes the migrations of every service of the stack.
func (v *View) RunsAllMigrations(stack string) bool {
	for _, s := range listMigrators(v.snap, stack) {
		c := v.changes[s.Spec.Name]
		if c == nil {
			return false
		}
		if c.Spec == nil || isMigration(c) || !HasMigrationHooks(c.Spec) {
			continue
		}
		if count := TaskCount(c.Spec); count == nil || *count > 0 {
			return false
		}
	}
	return true
}

// MarkOfRevision returns the mark that the code of an earlier revision needs. For a revision without a mark, only data
// from before its deploy counts as too old.
func MarkOfRevision(snap *store.Snapshot, revision *cluster.Config) *cluster.DataMark {
	number := cluster.RevisionNumber(&revision.Spec)
	if stack, exists := store.Get[*cluster.Stack](snap, revision.Spec.Labels[cluster.LabelStack]); exists {
		if o := stack.FindOutcome(number); o.ID == revision.ID && !o.DataMark.IsZero() {
			return &o.DataMark
		}
	}
	return &cluster.DataMark{Revision: number, At: revision.CreatedAt}
}

// HasMigration reports whether a rollout runs pre-start hooks, or a service whose completion others wait for.
func HasMigration(r *cluster.Rollout) bool {
	return slices.ContainsFunc(r.Changes, func(c *cluster.ServiceChange) bool { return c.HasHooks || c.IsAwaited })
}

// ComparePrograms returns the greatest change of a program in a rollout that has changed no service yet. A service
// without a volume counts too, because it may migrate the data of another.
func ComparePrograms(snap *store.Snapshot, r *cluster.Rollout) (greatest cluster.ProgramChange) {
	if HasMigration(r) {
		return cluster.NewCode
	}

	for _, c := range r.Changes {
		if c.Spec == nil {
			continue
		}

		s, exists := store.Get[*cluster.Service](snap, c.ID)
		if !exists {
			return cluster.NewCode
		}
		before := cmp.Or(s.SpecInForce(), &s.Spec)
		greatest = max(greatest, cluster.CompareProgram(&before.TaskTemplate, &c.Spec.TaskTemplate))
	}
	return greatest
}
