package stack

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/volume/homes"
)

// inheritDataMark gives the latest revision the mark that its code needs until it has run migrations of its own. The
// draft must not have the stack's new record yet.
func (d draft) inheritDataMark(sub *submission, stack *cluster.Stack) {
	snap, latest := d.State(), stack.Latest()

	switch {
	case sub.dataMark != nil:
		latest.DataMark = *sub.dataMark
	case latest.DataMark.IsZero():
		latest.DataMark = rollout.NeededMark(snap, stack.ID)
	}
}

// findReasonToMigrate returns why the data that a submission's services get may lack their migrations, or "".
func (s *submission) findReasonToMigrate(snap *store.Snapshot) string {
	if volumes := rollout.ListUnmigrated(snap, s.stack); len(volumes) > 0 {
		return "the restored data of " + volumes[0] + " is older than the code"
	}

	// The running specs would not do: after a failed migration, the database stays on its new volume.
	live, exists := store.Get[*cluster.Config](snap, history.LoadStack(snap, s.stack).LastLive().ID)
	specs := s.specs()
	if !exists || !rollout.HasComposeMode(specs) || !specs.HasMigrations() || snap.Preview(s.stack) != nil {
		return ""
	}
	if volume := specs.FindReplacedVolume(history.ReadRevision(live).Services); volume != "" {
		return "another volume replaces " + volume
	}
	if volume := findRemovedVolume(snap, s.stack, specs); volume != "" {
		return "volume " + volume + " starts empty"
	}
	return ""
}

// findRemovedVolume returns a volume that was removed with its service, which the specs create again, or "".
func findRemovedVolume(snap *store.Snapshot, stack string, specs rollout.Specs) (found string) {
	for service, volumes := range homes.FindMigratedVolumes(snap, history.LoadStack(snap, stack)) {
		_, exists := snap.ServiceByName(service)
		if _, returns := specs[service]; exists || !returns {
			continue
		}

		for _, name := range volumes {
			if len(slices.Collect(snap.VolumesByName(name))) == 0 {
				found = max(found, name) // the same one in any order
			}
		}
	}
	return found
}

// repeatMigrations makes a deploy run a service's migrations although its spec stays, if the data may lack them.
func (s *submission) repeatMigrations(c *cluster.ServiceChange) {
	isMigrator := c.IsAwaited || rollout.HasMigrationHooks(c.Spec)
	if s.whyMigrate == "" || !s.cause.IsDeploy() || !isMigrator {
		return
	}

	c.Spec.TaskTemplate.ForceUpdate++
	s.report(check.RepeatedMigration, "%s runs its migrations, because %s", c.Name, s.whyMigrate)
}
