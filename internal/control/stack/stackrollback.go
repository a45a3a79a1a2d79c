package stack

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/depends"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/apierr"
)

// RollBackStack submits an earlier revision as a new one. Its services change side by side, and no migration runs.
func (c *Controller) RollBackStack(
	ctx context.Context,
	stack string,
	r shoalapi.Rollback,
) (*shoalapi.Submitted, error) {
	return afterUpgrade(ctx, c, stack, func(ctx context.Context, c *Controller) (*shoalapi.Submitted, error) {
		return c.rollBack(ctx, stack, r)
	})
}

func (c *Controller) rollBack(ctx context.Context, stack string, r shoalapi.Rollback) (*shoalapi.Submitted, error) {
	m, snap, err := c.control.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	if err := roles.Require(ctx, roles.Deploy, stack); err != nil {
		return nil, err
	}
	if r.IsExact && !m.IsFork() {
		return nil, apierr.Invalid("IsExact is only for a dry run")
	}

	config, err := history.FindRollback(snap, stack, r.To)
	if err != nil {
		return nil, err
	}

	revision, err := cluster.ParseRevision(&config.Spec)
	if err != nil {
		return nil, apierr.Invalid("%s", err)
	}

	sub := &submission{stack: stack, cause: transition.StackRollback, parsedBySpec: revision.ParsedBySpec}
	if r.IsExact {
		sub.cause = transition.Comparison
	}

	sub.out.RolledBackTo = cluster.RevisionNumber(&config.Spec)
	sub.dataMark = rollout.MarkOfRevision(snap, config)
	sub.origin = fmt.Sprint("rollback to ", sub.out.RolledBackTo)
	sub.PlannedOn, sub.Prune = new(history.LatestNumber(snap, stack)), true
	sub.Allow, sub.ListsLosses = r.Allow, r.ListsLosses
	sub.Files, sub.Attachments, sub.Commit = revision.Files, revision.Attachments, revision.Commit

	awaited, chosen := rollout.Specs(revision.Services).Awaited(), map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(revision.Services)) {
		spec := revision.Services[name]
		for _, ref := range history.FileReferences(&spec) {
			if chosen[*ref.Id] == "" {
				chosen[*ref.Id] = sub.chooseVersion(snap, ref, r.IsExact)
			}
			*ref.Id = chosen[*ref.Id]
		}

		if awaited[name] && !r.IsExact {
			sub.keepFromRunning(snap, &spec)
		}
		sub.Services = append(sub.Services, shoalapi.SubmittedService{Spec: spec})
	}

	sub.keepCurrentVariables(snap, revision, r)
	if !r.IsExact {
		sub.returnsTo = revision.Variables
	}
	return c.submit(ctx, sub)
}

// warnOfSameRelease is for a submission that has the specs of the stack's latest revision. A rollback keeps the current
// variables, so after `env set` the previous revision is the release that the user wants to leave.
func (s *submission) warnOfSameRelease(snap *store.Snapshot, stack *cluster.Stack) {
	target, latest := s.out.RolledBackTo, stack.Latest().Number
	hasCurrentVariables := s.BasedOn != 0
	if s.cause != transition.StackRollback || !hasCurrentVariables || target == latest {
		return
	}

	f := shoalapi.PlanFinding{
		Code: check.PartialRollback,
		Text: fmt.Sprintf("revision %d differs from revision %d only in its variables, so the release stays", target,
			latest),
	}
	upToTarget := slices.DeleteFunc(history.ListOutcomes(snap, stack), func(o cluster.Outcome) bool {
		return o.Number > target
	})
	if earlier := history.FindRollbackTarget(upToTarget); earlier > 0 {
		f.Remedy = s.offerHistory(fmt.Sprint("To go further back, add --to ", earlier))
	}
	s.add(f)
}

// chooseVersion returns the ID for a revision's reference: its own, unless that is gone or a rotation has come since.
func (s *submission) chooseVersion(snap *store.Snapshot, ref history.FileReference, isExact bool) string {
	switch kept, latest := control.FindVersion(snap, *ref.Id), ref.Latest(snap); {
	case latest.ID == "" || latest.ID == kept.ID: // the service's write refuses one that is missing
	case kept.ID == "":
		s.report(check.PartialRollback,
			"%s %s: the revision's version is gone, using the current one", ref.Kind, ref.Name)
		return latest.ID
	case isExact:
	case latest.HasRotatedOut(snap, kept):
		advice := "rotate it to the old value"
		if ref.Kind == "secret" { // nobody may know the value
			advice = fmt.Sprintf("run 'shoal secret rotate --to-version %d %s'", kept.VersionNumber(), ref.Name)
		}
		s.report(check.PartialRollback,
			"%[1]s %[2]s stays at version %[3]d, since '%[1]s rotate' has replaced the revision's version %[4]d: "+
				"to go back, %[5]s", ref.Kind, ref.Name, latest.VersionNumber(), kept.VersionNumber(), advice)
		return latest.ID
	default:
		s.act("Restoring version %d of %s %s", kept.VersionNumber(), ref.Kind, ref.Name)
	}
	return *ref.Id
}

// keepFromRunning takes the replicas from a service that others await, unless it has completed with that spec. An old
// migration must not meet newer tables.
func (s *submission) keepFromRunning(snap *store.Snapshot, spec *swarm.ServiceSpec) {
	old, exists := snap.StackService(s.stack, spec.Name)
	if exists && control.SameSpec(history.PortableSpec(visible.Whole(), snap, old.Spec), *spec) &&
		depends.HasCompleted(snap, old) {
		return
	}

	count := rollout.TaskCount(spec)
	if count == nil {
		s.report(check.PartialRollback,
			"%s runs again with its earlier spec, since a global service cannot be left without tasks", spec.Name)
		return
	}

	*count = 0
	s.report(check.PartialRollback,
		"%s is left without tasks, since a rollback runs no step: to run it, 'shoal service scale %[1]s=1'", spec.Name)
}
