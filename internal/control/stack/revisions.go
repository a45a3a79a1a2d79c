package stack

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/redact"
	"shoal.dev/shoal/internal/control/stack/restorepoint"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/monitor/status"
)

const (
	// keptLive is how many revisions that were live no number of failed ones pushes out.
	keptLive = 2
	// An outcome keeps maxKeptWarnings, and maxOutcomeText characters of each text.
	maxKeptWarnings = 20
	maxOutcomeText  = 600
)

func shorten(s string) string { return fmt.Sprintf("%.*s", maxOutcomeText, s) }

// asOutcomeText returns a text that may quote a command or a value as a revision's outcome keeps it, for `stack history`.
func asOutcomeText(snap *store.Snapshot, stack, text string) string {
	return shorten(redact.ForStack(snap, stack).Hide(text))
}

// loadStack returns a copy of a stack's record, or a new one.
func loadStack(snap *store.Snapshot, name string) *cluster.Stack {
	if s, ok := store.Get[*cluster.Stack](snap, name); ok {
		return s.Clone().(*cluster.Stack)
	}
	return &cluster.Stack{ID: name}
}

// putStack writes a stack if it has changed, without the outcomes of revisions that are gone. With the last, all of it
// goes but what outlasts a removal.
func putStack(tx *store.Tx, stack *cluster.Stack) {
	latest := stack.Latest().ID
	exists := func(o cluster.Outcome) bool {
		_, exists := store.Get[*cluster.Config](tx.Snapshot, o.ID)
		return exists
	}
	stack.Outcomes = slices.DeleteFunc(stack.Outcomes, func(o cluster.Outcome) bool { return !exists(o) })
	if stack.Latest().ID != latest {
		stack.Rollout = nil
	}
	if stack.KeptHistory != nil && !slices.ContainsFunc(stack.KeptHistory.Outcomes, exists) {
		stack.KeptHistory = nil
	}

	if len(stack.SavedRestrictions) == 0 { // as it is after a round trip through the store
		stack.SavedRestrictions = nil
	}

	isRemoved := len(stack.Outcomes) == 0 && !stack.IsProtected
	if isRemoved {
		stack = &cluster.Stack{
			ID:                stack.ID,
			Meta:              stack.Meta,
			StateVersion:      stack.StateVersion,
			LoopbackPorts:     stack.LoopbackPorts,
			SavedRestrictions: stack.SavedRestrictions,
			Former:            stack.Former,
			KeptHistory:       stack.KeptHistory,
			Project:           keepProjectOfRemoved(tx.Snapshot, stack),
		}
	}

	isEmpty := isRemoved && !stack.OutlastsRevisions()
	switch old, exists := store.Get[*cluster.Stack](tx.Snapshot, stack.ID); {
	case isEmpty && exists:
		tx.Write(store.Delete(old))
	case isEmpty:
	case !exists:
		tx.Write(store.Create(stack))
	case !reflect.DeepEqual(old, stack):
		tx.Write(store.PutSpec(stack))
	}
}

// latestNumber returns the number of a stack's latest revision, or 0.
func latestNumber(snap *store.Snapshot, stack string) int {
	all := snap.Revisions(stack)
	if len(all) == 0 {
		return 0
	}
	return cluster.RevisionNumber(&all[len(all)-1].Spec)
}

// readRevision returns the revision in a config. Anybody can give a config the label, so other data is an empty one.
func readRevision(c *cluster.Config) cluster.Revision {
	r, _ := cluster.ParseRevision(&c.Spec)
	return r
}

// portable returns a spec as a revision keeps it. A network that the view hides keeps its ID.
func portable(view visible.View, snap *store.Snapshot, spec swarm.ServiceSpec) swarm.ServiceSpec {
	return cluster.PortableSpec(spec, func(id string) string {
		if n, ok := visible.Get[*cluster.Network](view, snap, id); ok {
			return n.Spec.Name
		}
		return ""
	})
}

// hasSpecOf reports whether a revision gives a service this spec. Rotations and an autoscaler's count make no difference.
func hasSpecOf(snap *store.Snapshot, r cluster.Revision, spec *swarm.ServiceSpec) bool {
	neutral := func(s *swarm.ServiceSpec) swarm.ServiceSpec {
		s = cluster.CloneSpec(s)
		for _, ref := range fileReferences(s) {
			if latest := ref.latest(snap); latest.Lineage.MadeBy == cluster.MadeByRotate {
				*ref.id = latest.ID
			}
		}
		if cluster.Autoscales(s) {
			s.Mode = swarm.ServiceMode{}
		}
		return portable(visible.Whole(), snap, *s)
	}

	kept, ok := r.Services[spec.Name]
	return ok && control.SameSpec(neutral(&kept), neutral(spec))
}

// listOutcomes returns an outcome for each of a stack's revisions, oldest first. It infers those that the record lacks.
func listOutcomes(snap *store.Snapshot, stack *cluster.Stack) (outcomes []cluster.Outcome) {
	configs := snap.Revisions(stack.ID)
	for i, c := range configs {
		o := cluster.Outcome{Number: cluster.RevisionNumber(&c.Spec), ID: c.ID, State: cluster.RevisionFailed}
		switch k := slices.IndexFunc(stack.Outcomes, func(o cluster.Outcome) bool { return o.ID == c.ID }); {
		case k >= 0:
			o = stack.Outcomes[k]
		case i+1 < len(configs) && !readRevision(configs[i+1]).FollowsFailure,
			i+1 == len(configs) && !hasMissed(snap, stack.ID, readRevision(c)):
			o.State, o.WasLive = cluster.RevisionLive, true
		}
		outcomes = append(outcomes, o)
	}
	return outcomes
}

// markReplaced shows the live revisions as superseded that a later one has changed. The record leaves them live, which
// they are again if all later ones go back.
func markReplaced(outcomes []cluster.Outcome) []cluster.Outcome {
	isReplaced := false
	for i, o := range slices.Backward(outcomes) {
		if o.State == cluster.RevisionLive && isReplaced {
			outcomes[i].State = cluster.RevisionSuperseded
		}
		isReplaced = isReplaced || !o.WentBack || len(o.Stayed) > 0 || !o.State.HasEnded()
	}
	return outcomes
}

// hasMissed reports whether a service shows that it has not come to run a revision which a client has applied. Trouble
// from a later update by hand does not count.
func hasMissed(snap *store.Snapshot, stack string, r cluster.Revision) bool {
	return slices.ContainsFunc(snap.StackServices(stack), func(s *cluster.Service) bool {
		kept, isPart := r.Services[s.Spec.Name]
		kept.TaskTemplate = s.Spec.TaskTemplate
		if !hasSpecOf(snap, r, &kept) {
			return isPart && transition.IsRollback(s)
		}

		isWaiting := s.KeepsPrevious() && s.UpdateStatus != nil
		return isWaiting || status.HasUpdateState(&s.Service, swarm.UpdateStatePaused) && !runsSpec(snap, s)
	})
}

// runsSpec reports whether all tasks of a service run its spec now. An update stays paused after a single crash, also if
// the service has run well ever since.
func runsSpec(snap *store.Snapshot, s *cluster.Service) bool {
	judged := status.FromRecords(snap, s)
	judged.IgnoreUpdate()

	// Without an exit, a task that has just started counts too: scripts deploy again as soon as they see it.
	at := snap.EntryTime()
	if !slices.ContainsFunc(judged.Tasks, status.HasFailed) {
		at = at.Add(status.MonitorPeriod(&s.Service) + status.DefaultMonitorPeriod)
	}
	return !s.KeepsPrevious() && status.Judge(judged, at, status.Patience{}).State == status.Up
}

// findRollbackTarget returns the number of the last revision before the latest that was live or about to be, or 0.
// A live revision for a one-off command is undone along with the release before it.
func findRollbackTarget(outcomes []cluster.Outcome) int {
	if last := len(outcomes) - 1; last > 0 && outcomes[last].IsForCommand && outcomes[last].WasLive {
		if target := findRollbackTarget(outcomes[:last]); target > 0 {
			return target
		}
	}

	for i := len(outcomes) - 2; i >= 0; i-- {
		if outcomes[i].WasLive || outcomes[i].WasWritten {
			return outcomes[i].Number
		}
	}
	return 0
}

// newRevision returns the revision with the services that the stack has in snap.
func (s *submission) newRevision(ctx context.Context, snap *store.Snapshot) cluster.Revision {
	r := cluster.Revision{Files: s.Files, Attachments: s.Attachments, Commit: s.Commit}
	r.Services, r.ParsedBySpec, r.Variables = s.specs(), s.parsedBySpec, s.Variables
	for _, service := range snap.StackServices(s.stack) {
		spec := &service.Spec
		if _, isSubmitted := r.Services[spec.Name]; !isSubmitted {
			spec = cmp.Or(service.SpecInForce(), spec) // a rollback must not skip its steps
		}
		r.Services[spec.Name] = asRecorded(visible.To(ctx), snap, *spec)
	}
	return r
}

// asRecorded returns a stored spec in the form that it has in a revision.
func asRecorded(view visible.View, snap *store.Snapshot, spec swarm.ServiceSpec) swarm.ServiceSpec {
	spec = portable(view, snap, spec)
	spec.TaskTemplate = cluster.WithShownDefaults(spec.TaskTemplate)
	return spec
}

// saveRevision makes r the stack's latest revision, with the last outcome, unless that has the same services. If the
// stack exists without revisions, its present state is saved first.
func (d draft) saveRevision(ctx context.Context, sub *submission, stack *cluster.Stack, r cluster.Revision) (
	isNew bool,
	err error,
) {
	snap := d.snapshot()
	if latestNumber(snap, stack.ID) == 0 && len(snap.StackServices(stack.ID)) > 0 {
		present := &submission{stack: stack.ID, out: shoalapi.Submitted{ID: cluster.NewID()}}
		if err := d.createRevision(ctx, present, present.newRevision(ctx, snap)); err != nil {
			return false, err
		}
		snap = d.snapshot()
	}

	view := rollout.NewView(snap, stack, d.m.Store.Now())
	stack.Outcomes = listOutcomes(snap, stack)
	if config, ok := store.Get[*cluster.Config](snap, stack.Latest().ID); ok {
		latest := readRevision(config)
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

	o := cluster.Outcome{Number: sub.out.Number, ID: sub.out.ID, Origin: shorten(sub.origin)}
	o.IsForCommand = sub.IsForCommand
	for _, warning := range slices.Concat(sub.Warnings, sub.listWarnings()) {
		if len(o.Warnings) < maxKeptWarnings {
			o.Warnings = append(o.Warnings, asOutcomeText(d.snapshot(), stack.ID, warning))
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
			return !ok || !hasSpecOf(snap, r, &s.Spec) || !runsSpec(snap, s)
		})

	switch t := view.Failure(); {
	case o.State.HasEnded():
	case o.Reason != "": // it was going back
		o.State = cluster.RevisionFailed
	case t != nil:
		o.State, o.Service, o.Reason = t.State, t.Service, asOutcomeText(snap, stack.ID, t.Reason)
	default:
		o.State, o.Reason = cluster.RevisionSuperseded, describeSuccessor(o.Number+1)

		// A stack that has always been short of a task has nothing better to return to.
		hasBetter := slices.ContainsFunc(stack.Outcomes, func(o cluster.Outcome) bool { return o.WasLive })
		o.WasWritten = hasPassed && view.IsWritten() && (view.IsOnlyStarting() || !hasBetter)
	}
}

// createRevision writes the config of a stack's next revision, and notes its number in sub.
func (d draft) createRevision(ctx context.Context, sub *submission, r cluster.Revision) error {
	sub.out.Number = latestNumber(d.snapshot(), sub.stack) + 1
	spec, warnings, err := r.Config(sub.stack, sub.out.Number)
	if err != nil {
		return err
	}
	if _, taken := d.snapshot().ConfigByName(spec.Name); taken || sub.out.Number <= 0 {
		return refusal("config %s is in the way of the stack's next revision: remove it", spec.Name)
	}

	sub.reportEach(check.LargeRevision, warnings)
	d.put(func(tx *store.Tx) { // the rehearsal has taken each spec through the fence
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
	isNeeded, _ := restorepoint.ListNeeds(d.snapshot(), stack)
	live := slices.DeleteFunc(slices.Clone(outcomes), func(o cluster.Outcome) bool { return !o.WasLive })
	live = live[max(0, len(live)-keptLive):]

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
