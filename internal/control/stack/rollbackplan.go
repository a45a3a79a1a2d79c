package stack

import (
	"cmp"
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/datasafety"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/restorepoint"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/lib/text"
)

// planRollback says which revisions a plain rollback undoes, and has the user asked before it starts code on data that
// this code has never run with. It does nothing for other submissions.
func (s *submission) planRollback(snap *store.Snapshot, r *cluster.Rollout) {
	if s.cause != transition.StackRollback {
		return
	}

	outcomes := history.ListOutcomes(snap, history.LoadStack(snap, s.stack))
	later := slices.DeleteFunc(outcomes, func(o cluster.Outcome) bool { return o.Number <= s.out.RolledBackTo })
	s.noteUndoneRevisions(later)
	s.noteSeededVolumes(snap, r)

	migration := s.findLastingMigration(snap)
	if rollout.ComparePrograms(snap, r) == cluster.SameProgram { // the code runs on that data already
		if migration != nil {
			s.add(*migration)
		}
		return
	}

	risk := cmp.Or(s.findRestoredData(snap, later), migration, s.findUpgradedData(snap, r))
	if risk == nil {
		return
	}

	risk.Code, risk.Remedy.Allow = check.UntestedData, shoalapi.AllowData
	if restorepoint.HasCheckpointOf(snap, s.stack, s.out.RolledBackTo) {
		risk.Remedy.Action, risk.Remedy.Targets = shoalapi.ActionRollBackWithData, []string{s.stack}
	}
	s.add(*risk)
}

// offerHistory returns the remedy of choosing another revision or restore point. advice says how on the command line.
func (s *submission) offerHistory(advice string) shoalapi.Remedy {
	return shoalapi.Remedy{Text: advice, Action: shoalapi.ActionOpenHistory, Targets: []string{s.stack}}
}

// noteUndoneRevisions names those of the revisions after the target of which something is still in force.
func (s *submission) noteUndoneRevisions(later []cluster.Outcome) {
	var numbers []string
	for _, o := range later {
		if !o.WentBack || len(o.Stayed) > 0 {
			numbers = append(numbers, fmt.Sprint(o.Number))
		}
	}

	switch len(numbers) {
	case 0:
	case 1:
		s.report(check.UndoneChanges, "This undoes revision %s.", numbers[0])
	default:
		s.report(check.UndoneChanges, "This undoes revisions %s.", text.List(numbers))
	}
}

// noteSeededVolumes names the seeded volumes that get other files. There, a rollback of the code also reaches data.
func (s *submission) noteSeededVolumes(snap *store.Snapshot, r *cluster.Rollout) {
	var names []string
	for _, c := range r.Changes {
		if service, exists := store.Get[*cluster.Service](snap, c.ID); exists && c.Spec != nil {
			volumes := datasafety.ListContestedVolumes(&c.Spec.TaskTemplate, &service.Spec.TaskTemplate)
			names = strlist.AddSorted(names, volumes...)
		}
	}

	if len(names) > 0 {
		s.report(check.UndoneChanges,
			"In %s, the files that differ between the revisions go back too, except those that a container has written.",
			text.List(names))
	}
}

// findRestoredData returns a finding if a volume has got other data since the target has ended, or nil. After
// `--with-data`, the previous revision is the very release that has damaged the data.
func (s *submission) findRestoredData(snap *store.Snapshot, later []cluster.Outcome) *shoalapi.PlanFinding {
	i := slices.IndexFunc(later, func(o cluster.Outcome) bool { return !o.WentBack })
	if i < 0 {
		return nil
	}

	successor, _ := store.Get[*cluster.Config](snap, later[i].ID) // the outcomes are those of existing configs
	var names []string
	for _, w := range datasafety.ListWrittenVolumes(snap, s.stack, s.specs()) {
		isRestored := func(v *cluster.Volume) bool { return !v.Restored.At.Before(successor.CreatedAt) }
		if slices.ContainsFunc(w.Records, isRestored) {
			names = append(names, w.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}

	return &shoalapi.PlanFinding{
		Text: fmt.Sprintf("revision %d has not run since %s got earlier data back. It may fail on that data, "+
			"or repeat the damage that was undone", s.out.RolledBackTo, text.ListSome(names, 3)),
		Remedy: s.offerHistory("To choose another revision with --to, see 'shoal stack history " + s.stack + "'"),
	}
}

// findUpgradedData returns a finding if a later program has written to the volumes of a service, or nil.
func (s *submission) findUpgradedData(snap *store.Snapshot, r *cluster.Rollout) *shoalapi.PlanFinding {
	var names []string
	for _, c := range r.Changes {
		service, exists := store.Get[*cluster.Service](snap, c.ID)
		if !exists || c.Spec == nil || service.SpecInForce() == nil {
			continue
		}

		if datasafety.MayNotReadData(snap, service, c.Spec) {
			names = append(names, c.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}

	return &shoalapi.PlanFinding{
		Text: fmt.Sprintf("revision %d may not be able to read what a later version of %s has written",
			s.out.RolledBackTo, text.ListSome(names, 3)),
		Remedy: s.offerHistory(undoGuide),
	}
}

const undoGuide = "To take the data back too, see 'shoal docs undo-a-release'"

// findLastingMigration returns a finding if the data keeps a migration that is later than the target, or nil.
func (s *submission) findLastingMigration(snap *store.Snapshot) *shoalapi.PlanFinding {
	stack, target := history.LoadStack(snap, s.stack), s.out.RolledBackTo
	last := 0
	for _, o := range stack.Outcomes {
		if len(o.Migrated) > 0 || o.DataMark.Revision == o.Number {
			last = o.Number
		}
	}
	if last <= target {
		return nil
	}

	// A restore may have undone that migration already.
	hasVolumes, isMigrated := false, false
	for _, w := range datasafety.ListWrittenVolumes(snap, s.stack, s.specs()) {
		for _, v := range w.Records {
			mark, isRestored := stack.RestoredMark(v)
			hasVolumes, isMigrated = true, isMigrated || !isRestored || mark.Revision > target
		}
	}

	f := &shoalapi.PlanFinding{
		Code: check.LastingMigration,
		Text: fmt.Sprintf("the migration of revision %d stays, so revision %d runs on the migrated data", last, target),
	}
	switch {
	case !hasVolumes:
		f.Text += ". To undo the migration, restore the database from its own backup"
	case !isMigrated:
		return nil
	case restorepoint.HasCheckpointOf(snap, s.stack, target):
		f.Remedy = shoalapi.Remedy{
			Text: fmt.Sprintf("To take the data back too: 'shoal stack rollback --with-data --to %d %s'", target,
				s.stack),
			Action:  shoalapi.ActionRollBackWithData,
			Targets: []string{s.stack},
		}
	case !restorepoint.HasBackupRepository(snap):
		f.Text += ". It has no checkpoint, and the swarm has no backup repository"
	default:
		f.Text += ". It has no checkpoint"
		f.Remedy = s.offerHistory("To go back to a backup: 'shoal stack restore --at TIME " + s.stack + "'")
	}
	return f
}
