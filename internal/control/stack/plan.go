package stack

import (
	"context"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/limitations"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/transition"
)

// deployPlan is what [draft.commit] writes for a submission.
type deployPlan struct {
	// completed is the submission with the specs that its services really get, and with the findings for its user.
	completed *submission
	stack     *cluster.Stack
	revision  cluster.Revision
	rollout   *cluster.Rollout
	// settled has the changes that leave the rollout nothing to do.
	settled []*cluster.ServiceChange
	// adoptions lists the volumes on nodes that the swarm tracks from now on.
	adoptions []cluster.VolumeRequest
	// locks stores those that the rollout's services may cease to show.
	locks []store.Change
	// acceptsInputs means that an admin accepts what operators have stored.
	acceptsInputs bool
}

// planDeploy decides what a submission does, from the cluster state before it and what registries and nodes have said.
// It asks no other node, and changes only rehearsal: a copy of before that has the submission's references.
// The files in testdata/plans pin its results.
func planDeploy(ctx context.Context, given *submission, before *store.Snapshot, rehearsal draft) (*deployPlan, error) {
	s, prepared := given.clone(), rehearsal.State()
	s.whyMigrate = s.findReasonToMigrate(before)

	project := s.mergeProject(before)
	if err := checkProjectSize(project); err != nil {
		return nil, err
	}
	for i := range s.Services {
		s.Services[i].Spec = *project.WithLastingCopies(&s.Services[i].Spec)
	}

	// All checks judge the specs that the services really get, so those are complete first.
	merge, err := rehearsal.mergeKeptSettings(ctx, s, before)
	if err != nil {
		return nil, err
	}

	// The rehearsal checks the user's role, so it must come before any finding that could name something hidden from
	// that user.
	p := &deployPlan{completed: s, stack: history.LoadStack(before, s.stack)}
	p.rollout, err = rehearsal.rehearse(ctx, s)
	if err != nil {
		return nil, s.offerPrune(err)
	}

	// Refusals that no flag can override come first. Otherwise the user would add the advised --allow, only to be
	// refused again.
	p.adoptions, err = s.planVolumes(ctx, before)
	if err != nil {
		return nil, err
	}
	if err := checkSleep(rehearsal.State(), s); err != nil {
		return nil, err
	}
	if err := s.checkNetworkSizes(before, rehearsal.State()); err != nil {
		return nil, err
	}

	p.acceptsInputs, err = rehearsal.checkInputs(ctx, s, merge, p.rollout, before)
	if err != nil {
		return nil, err
	}

	// The services get the written specs. The revision records those without the manual changes.
	after := rehearsal.State()
	p.revision = s.newRevision(ctx, after)
	written := rollout.Specs(p.revision.Services)
	p.revision.Services = merge.listRecordedSpecs(ctx, after, s, written)
	s.carryLeftovers(before, merge.Report, written, p.revision.Services)
	s.out.ChangesByHand = merge.report(before, after, s)
	s.warnOfRevertedImages(prepared, merge.Report, written)

	p.locks, err = rehearsal.checkDestructive(ctx, s, before, written, merge.Report, p.adoptions)
	if err != nil {
		return nil, err
	}

	p.rollout.BaseIndex, p.rollout.StartedAt = before.Index(), rehearsal.Now()
	return p, s.planStages(ctx, p, before, after, written)
}

// mergeKeptSettings gives the submitted specs what the stack keeps although its files lack it: bind addresses, manual
// changes, and the restrictions of removed services.
func (d draft) mergeKeptSettings(ctx context.Context, sub *submission, before *store.Snapshot) (driftMerge, error) {
	// The merge compares these specs with the deployed ones, which have their bound ports and equal versions already.
	if sub.cause.IsDeploy() {
		sub.keepLocks(ctx, before, nil)
		if err := sub.bindNewDatabases(ctx, before); err != nil {
			return driftMerge{}, err
		}
	}
	if sub.cause != transition.Comparison {
		sub.keepEqualVersions(d.State())
	}

	merge := d.keepDrift(ctx, sub)
	if err := sub.checkStoppedMigrations(before, merge); err != nil {
		return driftMerge{}, err
	}
	if sub.cause.GoesBack() && sub.cause != transition.Comparison {
		sub.keepLocks(ctx, before, merge.merged)
	}
	return merge, merge.addKeptRestrictions(before, sub)
}

// planStages orders the changes of a plan that has passed its checks, and adds the stages that protect the data.
// after is the rehearsal, and written has the specs that the services get.
func (s *submission) planStages(
	ctx context.Context,
	p *deployPlan,
	before, after *store.Snapshot,
	written rollout.Specs,
) (err error) {
	r := p.rollout

	// The findings below concern only the services that change, and some depend on their order.
	p.settled = sortOut(before, r, p.stack)
	rollout.Order(r, written)
	s.planRollback(before, r)
	s.noteSetupJobs(before, r, written)

	// The checkpoint's notes leave out what a limitation says.
	s.planLimitations(before, after, p.stack)
	r.Checkpoint = s.planCheckpoint(before, r, written)
	r.Restore, err = s.planRestore(ctx, before, after, r)
	if err != nil {
		return err
	}

	planned := &cluster.Stack{ID: p.stack.ID, Rollout: r}
	s.out.Stages = rollout.NewView(before, planned, r.StartedAt).Stages(&cluster.Outcome{})
	return nil
}

// planLimitations adds the limitations to the answer to a deploy, and decides whether the client shows them.
func (s *submission) planLimitations(before, after *store.Snapshot, stack *cluster.Stack) {
	// A preview is thrown away, and the placeholders of an unfinished submission hide its mounts.
	if !s.cause.IsDeploy() || s.IsUnfinished || before.Preview(s.stack) != nil {
		return
	}

	s.out.Limitations = limitations.Find(before, after, s.stack)
	if s.ShowLimitations == "" {
		return
	}

	hash := limitations.Hash(s.out.Limitations)
	isDue := hash != stack.ShownLimitations || s.ShowLimitations == shoalapi.ShowAlways
	stack.ShownLimitations = hash

	s.out.ShowsLimitations = isDue && len(s.out.Limitations) > 0
}

// showsCause reports whether the plan shows a limitation with that cause.
func (s *submission) showsCause(c limitations.Cause) bool {
	hasCause := func(l shoalapi.Limitation) bool { return l.Kind == c.Kind }
	return s.out.ShowsLimitations && slices.ContainsFunc(s.out.Limitations, hasCause)
}
