package stack

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/executor"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/restorepoint"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/apierr"
)

// newRevision returns the revision with the services that the stack has in snap.
func (s *submission) newRevision(ctx context.Context, snap *store.Snapshot) cluster.Revision {
	r := cluster.Revision{Files: s.Files, Attachments: s.Attachments, Commit: s.Commit}
	r.Services, r.ParsedBySpec, r.Variables = s.specs(), s.parsedBySpec, s.Variables
	for _, service := range snap.StackServices(s.stack) {
		spec := &service.Spec
		if _, isSubmitted := r.Services[spec.Name]; !isSubmitted {
			spec = cmp.Or(service.SpecInForce(), spec) // a rollback must not skip its hooks
		}
		r.Services[spec.Name] = history.AsRecorded(visible.To(ctx), snap, *spec)
	}
	return r
}

// saveRevision makes r the stack's latest revision, with the last outcome, unless that has the same services. If the
// stack exists without revisions, its present state is saved first.
func (d draft) saveRevision(ctx context.Context, sub *submission, stack *cluster.Stack, r cluster.Revision) (
	isNew bool,
	err error,
) {
	snap := d.State()
	if history.LatestNumber(snap, stack.ID) == 0 && len(snap.StackServices(stack.ID)) > 0 {
		present := &submission{stack: stack.ID, out: shoalapi.Submitted{ID: cluster.NewID()}}
		if err := d.createRevision(ctx, present, present.newRevision(ctx, snap)); err != nil {
			return false, err
		}
		snap = d.State()
	}

	view := rollout.NewView(snap, stack, d.Now())
	stack.Outcomes = history.ListOutcomes(snap, stack)
	if config, ok := store.Get[*cluster.Config](snap, stack.Latest().ID); ok {
		latest := history.ReadRevision(config)
		if maps.EqualFunc(latest.Services, r.Services, control.SameSpec) && !sub.cause.ReplacesData() {
			if sub.cause.IsDeploy() {
				d.refreshSources(ctx, sub, config, r)
			}
			return false, nil
		}

		closeOutcome(snap, stack, latest, view)
		r.FollowsFailure = !stack.Latest().WasLive && !stack.Latest().WasWritten
		if !sub.cause.GoesBack() {
			r.ParsedBySpec = slices.Concat(r.ParsedBySpec, latest.ParsedBySpec)
		}
		if sub.cause == transition.ImageUpdate {
			r.Files, r.Attachments, r.Commit = latest.Files, latest.Attachments, latest.Commit
			r.Variables = latest.Variables
		}
	}

	if err := d.createRevision(ctx, sub, r); err != nil {
		return false, err
	}

	o := cluster.Outcome{Number: sub.out.Number, ID: sub.out.ID, Origin: history.Shorten(sub.origin)}
	o.IsForCommand = sub.IsForCommand
	for _, warning := range slices.Concat(sub.Warnings, sub.listWarnings()) {
		if len(o.Warnings) < history.MaxKeptWarnings {
			o.Warnings = append(o.Warnings, history.OutcomeText(d.State(), stack.ID, warning))
		}
	}

	stack.Outcomes = append(stack.Outcomes, o)
	d.dropOldRevisions(stack)
	return true, nil
}

// closeOutcome records how far the revision r has come when another follows it.
func closeOutcome(snap *store.Snapshot, stack *cluster.Stack, r cluster.Revision, view *rollout.View) {
	o := stack.Latest()
	hasPassed := view.State() == cluster.RevisionRolling || view.State() == cluster.RevisionLive
	o.WasLive = o.WasLive || hasPassed && len(r.Services) > 0 && view.FindNeverReached() == nil &&
		!slices.ContainsFunc(slices.Collect(maps.Keys(r.Services)), func(name string) bool {
			s, ok := snap.ServiceByName(name)
			return !ok || !history.HasSpecOf(snap, r, &s.Spec) || !history.RunsSpec(snap, s)
		})

	switch t := view.Failure(); {
	case o.State.HasEnded():
	case o.Reason != "": // it was going back
		o.State = cluster.RevisionFailed
	case t != nil:
		o.State, o.Service, o.Reason = t.State, t.Service, history.OutcomeText(snap, stack.ID, t.Reason)
	default:
		o.State, o.Reason = cluster.RevisionSuperseded, executor.DescribeSuccessor(o.Number+1)

		// If no revision was ever live, as when a task never finds a node, a fully written revision is the best target
		// for a rollback.
		hasBetter := slices.ContainsFunc(stack.Outcomes, func(o cluster.Outcome) bool { return o.WasLive })
		o.WasWritten = hasPassed && view.IsWritten() && (view.IsOnlyStarting() || !hasBetter)
	}
}

// createRevision writes the config of a stack's next revision, and notes its number in sub.
func (d draft) createRevision(ctx context.Context, sub *submission, r cluster.Revision) error {
	sub.out.Number = history.LatestNumber(d.State(), sub.stack) + 1
	spec, warnings, err := r.Config(sub.stack, sub.out.Number)
	if err != nil {
		return err
	}
	if _, taken := d.State().ConfigByName(spec.Name); taken || sub.out.Number <= 0 {
		return apierr.Refusal("config %s is in the way of the stack's next revision: remove it", spec.Name)
	}

	sub.reportEach(check.LargeRevision, warnings)
	d.Put(func(tx *store.Tx) { // the rehearsal has taken each spec through the operator restrictions
		tx.Write(store.Create(&cluster.Config{Config: swarm.Config{ID: sub.out.ID, Spec: spec}}))
		tx.Write(store.Create(&cluster.Claim{
			ID:        cluster.ClaimName(cluster.KindConfig, spec.Name),
			Owner:     sub.out.ID,
			OwnerName: spec.Name,
		}))
		if who, ok := roles.PersonFrom(ctx); ok {
			audit.Record(tx, who)
		}
	})
	return nil
}

// dropOldRevisions removes the oldest revisions beyond the limit, but none of the last that were live. Those that a
// restore point needs stay in addition to the limit.
func (d draft) dropOldRevisions(stack *cluster.Stack) {
	outcomes := stack.Outcomes
	isNeeded, _ := restorepoint.ListNeeds(d.State(), stack)
	live := slices.DeleteFunc(slices.Clone(outcomes), func(o cluster.Outcome) bool { return !o.WasLive })
	live = live[max(0, len(live)-history.KeptLive):]

	excess := len(outcomes) - cluster.MaxRevisions
	for _, o := range outcomes {
		isLastLive := slices.ContainsFunc(live, func(l cluster.Outcome) bool { return l.ID == o.ID })
		if excess <= 0 || isLastLive {
			continue
		}

		excess--
		if !isNeeded[o.ID] {
			_ = d.RemoveConfig(context.Background(), o.ID) // in memory; one that a service has mounted stays
		}
	}
}
