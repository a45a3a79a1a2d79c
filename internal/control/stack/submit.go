package stack

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/executor"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/readiness"
	"shoal.dev/shoal/internal/control/stack/restorepoint"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/text"
)

// submission is a new revision of a stack: from a deploy, a rollback, or checks of tags.
type submission struct {
	shoalapi.Submission
	stack  string
	origin string
	caller check.Caller
	// parsedBySpec is [cluster.Revision.ParsedBySpec], to which a deploy adds that of the latest revision.
	parsedBySpec []string

	// Except in a deploy, the specs are the swarm's own: they have their references' IDs.
	cause transition.Cause
	// restore is set if the cause replaces data.
	restore *restorepoint.Request
	// restoreNotes go into the plan of a restore.
	restoreNotes []string
	// leftovers names the stack's services that it neither updates nor removes.
	leftovers []string
	// recreated names the services that have got new containers in the rehearsal so far.
	recreated []string
	// abandoned names the services of failed revisions that it removes, even without Prune.
	abandoned []string
	// carried is what it leaves in place of failed revisions.
	carried failedLeftovers
	// savedRestrictions is what the stack keeps closed from now on.
	savedRestrictions []cluster.SavedRestriction
	// plannedOn holds the records from which checks of tags have made the specs.
	plannedOn []*cluster.Service

	// inputs lists what an admin must accept first.
	inputs control.OperatorInputs

	// returnsTo is how the revision of a rollback or a restore has read its variables, if that is known.
	returnsTo *cluster.VariableUse
	// undo is set if the submission has changed stored variables.
	undo *cluster.VariablesUndo

	// dataMark is what the code of a rollback or a restore needs. It is nil for other submissions.
	dataMark *cluster.DataMark
	// whyMigrate is the reason to run the migrations of unchanged services too, or "".
	whyMigrate string

	// noCheckpoint is why it gets no checkpoint although it may change the data, or "".
	noCheckpoint string

	// unreadVolumes names the services whose images could not be asked for their volumes.
	unreadVolumes []string

	// lookups, by service, and volumes hold what registries and nodes have said.
	lookups map[string]control.Lookups
	volumes volumeSearch

	out shoalapi.Submitted
}

// clone returns a submission that may be completed without changing s.
func (s *submission) clone() *submission {
	c := *s
	c.Services, c.lookups = slices.Clone(s.Services), maps.Clone(s.lookups)
	for i, service := range c.Services {
		c.Services[i].Spec = *cluster.CloneSpec(&service.Spec)
	}
	if s.Variables != nil {
		c.Variables = new(*s.Variables)
	}

	c.out.Actions, c.out.Findings = slices.Clone(s.out.Actions), slices.Clone(s.out.Findings)
	c.restoreNotes = slices.Clone(s.restoreNotes)
	return &c
}

func (s *submission) act(format string, args ...any) {
	s.out.Actions = append(s.out.Actions, fmt.Sprintf(format, args...))
}

// report adds a finding to the plan.
func (s *submission) report(code shoalapi.FindingCode, format string, args ...any) {
	s.reportEach(code, []string{fmt.Sprintf(format, args...)})
}

// reportEach adds a finding for each of the texts.
func (s *submission) reportEach(code shoalapi.FindingCode, texts []string) {
	for _, sentence := range texts {
		s.add(shoalapi.PlanFinding{Code: code, Text: sentence})
	}
}

// add judges findings, and adds them to the plan.
func (s *submission) add(found ...shoalapi.PlanFinding) {
	for _, f := range found {
		s.out.Findings = append(s.out.Findings, s.caller.Judge(f))
	}
}

// listWarnings returns the texts of the plan's findings, except its notes.
func (s *submission) listWarnings() (texts []string) {
	for _, f := range s.out.Findings {
		if f.Severity != shoalapi.SeverityNote {
			texts = append(texts, f.Text)
		}
	}
	return texts
}

// describeCaller returns the submission's user as the table of package check classifies callers. snap is the cluster
// state without the submission.
func (s *submission) describeCaller(snap *store.Snapshot) check.Caller {
	isCompose := rollout.HasComposeMode(listSpecsInForce(snap, s.stack)) || rollout.HasComposeMode(s.specs())
	return check.Caller{
		IsDockerCommand: s.OnlyWarns || !s.cause.IsDeploy(), // scripts rely on a rollback to go through
		IsProtected:     control.IsProtected(snap, s.stack),
		TakesQuestions:  isCompose && snap.Preview(s.stack) == nil,
		Allow:           s.Allow,
	}
}

// listSpecs returns the submitted specs in their order.
func (s *submission) listSpecs() (all []swarm.ServiceSpec) {
	for _, service := range s.Services {
		all = append(all, service.Spec)
	}
	return all
}

// specs returns the submitted specs by name.
func (s *submission) specs() rollout.Specs {
	all := rollout.Specs{}
	for _, service := range s.Services {
		all[service.Spec.Name] = service.Spec
	}
	return all
}

// SubmitStack makes a stack's next revision, and begins its rollout. It checks all of it first, and then writes one
// group. [Controller.RunRollouts] does the rest.
func (c *Controller) SubmitStack(
	ctx context.Context,
	stack string,
	r shoalapi.Submission,
) (*shoalapi.Submitted, error) {
	return afterUpgrade(ctx, c, stack, func(ctx context.Context, c *Controller) (*shoalapi.Submitted, error) {
		return c.submit(ctx, newSubmission(ctx, stack, r))
	})
}

func newSubmission(ctx context.Context, stack string, r shoalapi.Submission) *submission {
	who, _ := roles.PersonFrom(ctx)
	sub := &submission{
		Submission: r,
		cause:      transition.Deploy,
		stack:      stack,
		origin:     who.Name,
	}
	if r.BasedOn != 0 {
		sub.cause = transition.VariableChange
	}
	if r.Commit != nil {
		sub.origin = "commit " + r.Commit.ShortID()
	}
	if r.VariableChange != nil {
		sub.origin = strings.TrimSpace(who.Name + " (variables)")
	}

	sub.Services = nil
	for _, s := range r.Services {
		s.Spec = *cluster.CloneSpec(&s.Spec) // a dry run must leave the request as it is
		sub.Services, sub.parsedBySpec = append(sub.Services, s), append(sub.parsedBySpec, s.Spec.Name)
	}
	return sub
}

func (c *Controller) submit(ctx context.Context, sub *submission) (*shoalapi.Submitted, error) {
	m, snap, err := c.control.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	if err := sub.validate(ctx, snap); err != nil {
		return nil, err
	}

	sub.caller = sub.describeCaller(snap)
	sub.volumes = sub.searchVolumes(ctx, m, snap)
	sub.undoImageDrift(snap)
	if err := c.lookUpServices(ctx, m, sub); err != nil {
		return nil, err
	}

	var made *submission
	id := once.RecordID(ctx)
	err = c.inOneGroup(ctx, func(ctx context.Context, d draft) (err error) {
		attempt := sub.clone()
		attempt.out.ID, attempt.caller = id, sub.describeCaller(d.State())
		made, err = d.submit(ctx, attempt)
		return err
	})
	switch {
	case err != nil:
		return nil, err
	case made == nil: // an earlier attempt of this request was applied
		return reconstructSubmitted(m.Store.Snapshot(), sub, id)
	}

	if sub.OnlyRepeats {
		made.out.Versions = map[string]uint64{}
		for _, s := range m.Store.Snapshot().StackServices(sub.stack) {
			made.out.Versions[s.Spec.Name] = s.Version.Index
		}
	}

	made.warnOfMaintenance(snap) // only now, since the revision would keep the warning beyond the maintenance

	seen := map[string]bool{}
	made.out.Findings = slices.DeleteFunc(made.out.Findings, func(f shoalapi.PlanFinding) bool {
		isRepeated := seen[f.Text]
		seen[f.Text] = true
		return isRepeated
	})
	return &made.out, nil
}

// validate refuses what no state of the stack would make acceptable.
func (s *submission) validate(ctx context.Context, snap *store.Snapshot) error {
	if err := roles.Require(ctx, roles.Deploy, s.stack); err != nil {
		return err
	}
	if n := len(s.Services) + len(s.Networks) + len(s.Secrets) + len(s.Configs); n > control.MaxStackRecords {
		return apierr.Invalid("stack %s has %d services, networks, secrets and configs, and a deploy may have %d: "+
			"split it", s.stack, n, control.MaxStackRecords)
	}

	for _, kind := range s.Allow {
		if !slices.Contains(shoalapi.DestructiveKinds, kind) && !shoalapi.IsAcceptance(kind) &&
			!shoalapi.IsUnlock(kind) {
			return apierr.Invalid("cannot allow %q: the kinds are %s", kind, text.List(shoalapi.DestructiveKinds))
		}
	}

	seen := map[string]bool{"": true}
	for _, service := range s.Services {
		name := service.Spec.Name
		if seen[name] || service.Spec.Labels[cluster.LabelStack] != s.stack {
			return apierr.Invalid("service %q needs a name of its own, and the label %s=%s",
				name, cluster.LabelStack, s.stack)
		}
		seen[name] = true

		if err := s.checkRestrictingLabels(snap, &service.Spec); err != nil {
			return err
		}
	}
	return s.checkPortCount(snap)
}

// checkRestrictingLabels refuses files with a restriction that has no effect, even if the stack runs with it. Every
// rollback passes, and so does a change of variables that does not add the label: a password must stay easy to rotate.
func (s *submission) checkRestrictingLabels(snap *store.Snapshot, spec *swarm.ServiceSpec) error {
	if !s.cause.IsDeploy() {
		return nil
	}

	var old *swarm.ServiceSpec
	if service, exists := snap.ServiceByName(spec.Name); exists && s.cause == transition.VariableChange {
		old = &service.Spec
	}
	return cluster.CheckRestrictingLabels(spec, old)
}

// reconstructSubmitted finds the revision of a request that was applied: a new one, or the one that it has repeated.
func reconstructSubmitted(snap *store.Snapshot, sub *submission, id string) (*shoalapi.Submitted, error) {
	for _, o := range slices.Backward(history.LoadStack(snap, sub.stack).Outcomes) {
		if o.ID == id || sub.PlannedOn != nil && o.Number == *sub.PlannedOn {
			sub.out.Number, sub.out.ID, sub.out.Findings = o.Number, o.ID, nil
			sub.reportEach(check.StoredWarning, o.Warnings)
			return &sub.out, nil
		}
	}

	return nil, errdefs.ErrConflict.WithMessage(fmt.Sprintf(
		"stack %s was deployed, but the leader was lost before it answered: see 'shoal stack history %[1]s'", sub.stack))
}

// submit plans a submission, and writes all that it changes at once. In a dry run, that is all that it ever would.
// It returns [deployPlan.completed].
func (d draft) submit(ctx context.Context, sub *submission) (*submission, error) {
	before := d.State()
	if err := sub.checkNumber(before); err != nil {
		return nil, err
	}
	if err := sub.checkNotRestoring(before); err != nil {
		return nil, err
	}
	if err := sub.checkNewStops(before); err != nil {
		return nil, err
	}
	if err := d.settleOperations(sub); err != nil {
		return nil, err
	}

	// A spec refers to networks, secrets and configs by their IDs, so those are in the draft before the plan is made.
	if err := d.storeReferences(ctx, sub); err != nil {
		return nil, err
	}

	// The services get their specs later, stage by stage. Only a dry run keeps the rehearsal, to list its changes.
	rehearsal := d
	if !d.Manager.IsFork() {
		rehearsal = draft{d.Scratch()}
	}

	p, err := planDeploy(ctx, sub, before, rehearsal)
	if err != nil {
		return nil, err
	}
	return p.completed, d.commit(ctx, before, p)
}

// storeReferences writes what the specs of a submission refer to: variables, networks, secrets and configs.
func (d draft) storeReferences(ctx context.Context, sub *submission) error {
	// A preview's specs are narrowed first, because they name the secrets that it gets.
	d.derivePreview(sub)
	for i := range sub.Services { // or the label would count as a manual change
		control.HideIfSkipped(d.State(), &sub.Services[i].Spec)
	}

	if err := d.prepareRestore(ctx, sub); err != nil {
		return err
	}
	if err := d.storeObjects(ctx, sub); err != nil {
		return err
	}

	if err := d.takeBackImageVariables(ctx, sub); err != nil {
		return err
	}
	if sub.isFromFiles() && sub.Variables != nil {
		sub.vouchForImageVariables(ctx, d.State())
	}
	return nil
}

// commit writes a plan. before is the state that it was made on.
func (d draft) commit(ctx context.Context, before *store.Snapshot, p *deployPlan) error {
	sub := p.completed
	if p.acceptsInputs { // the revision records who has accepted its files
		d.Put(func(tx *store.Tx) { sub.inputs.Accept(ctx, tx, sub.stack) })
	}

	if d.Manager.IsFork() {
		d.beginMoves(sub) // the dry run lists them, even if no service changes
		sub.warnOfFailedLookups(before, nil)
		_, _, err := p.revision.Config(sub.stack, 0)
		return err
	}

	d.Apply(p.locks...)

	// The first moves of the rollout may create services, which must find their volumes and images.
	if err := d.adoptVolumes(ctx, p.adoptions); err != nil {
		return err
	}
	if err := d.reserve(ctx, sub, p.rollout, p.settled); err != nil {
		return err
	}

	p.rollout.Preparation = d.planPreparation(sub, p.rollout)
	sub.warnOfFailedLookups(before, p.rollout.Preparation)
	return d.begin(ctx, sub, p.stack, p.revision, p.rollout)
}

func (s *submission) checkNumber(snap *store.Snapshot) error {
	for _, read := range s.plannedOn {
		if now, ok := store.Get[*cluster.Service](snap, read.ID); !ok || now.Version != read.Version {
			return errdefs.ErrUnknown.WithMessage("update out of sequence")
		}
	}

	// Without its record, an admin's preview would become an ordinary stack, which has no preview's restrictions and
	// never expires.
	if s.Mark != "" && cmp.Or(snap.Preview(s.stack), &cluster.Preview{}).Mark != s.Mark {
		return apierr.Refusal("preview %s has ended meanwhile, so nothing was changed: repeat the command", s.stack)
	}

	latest := history.LatestNumber(snap, s.stack)
	switch {
	case s.PlannedOn == nil || *s.PlannedOn == latest:
		return nil
	case latest == 0:
		return errdefs.ErrConflict.WithMessage(fmt.Sprintf(
			"stack %s was removed meanwhile, so nothing was changed: repeat the command", s.stack))
	}

	return errdefs.ErrConflict.WithMessage(fmt.Sprintf(
		"another deploy has made revision %d of stack %s meanwhile, so nothing was changed: repeat the command",
		latest, s.stack))
}

// reserve writes what a submission needs besides its services: the images that only a manager has, and the registry
// credentials of the settled services. It also makes the group conflict with a rotation or removal of what the changes
// refer to.
func (d draft) reserve(ctx context.Context, sub *submission, r *cluster.Rollout, settled []*cluster.ServiceChange) error {
	for _, c := range settled {
		if l := sub.lookups[c.Name]; c.Login != "" || l.HasLocalImages() {
			if _, err := executor.WriteService(ctx, d.Draft, sub.stack, r, c, *c.Spec, l); err != nil {
				return err
			}
		}
	}

	for _, c := range r.Changes {
		if c.Spec == nil {
			continue
		}

		if err := d.Manager.ReserveChange(ctx, c, sub.lookups[c.Name]); err != nil {
			return err
		}
	}
	return nil
}

// begin saves the revision, puts its rollout in the place of the last one, and makes its first moves.
func (d draft) begin(
	ctx context.Context,
	sub *submission,
	stack *cluster.Stack,
	revision cluster.Revision,
	r *cluster.Rollout,
) error {
	wasLive := stack.Rollout == nil || executor.FindSuccessor(d.State(), stack) != nil
	inputs, lastNumber := stack.InputsInForce(), stack.Latest().Number
	d.resumeHistory(stack)
	stack.KeepsImages = false
	if err := d.saveRemovedState(ctx, sub, stack); err != nil {
		return err
	}

	outdated := sub.findOutdatedFiles(d.State(), stack)
	isNew, err := d.saveRevision(ctx, sub, stack, revision)
	if err != nil {
		return err
	}

	if !isNew && len(r.Changes) == 0 {
		sub.warnOfSameRelease(d.State(), stack)
	}

	executor.Withdraw(d.Draft, stack, func(s *cluster.Service) bool {
		return slices.ContainsFunc(r.Changes, func(c *cluster.ServiceChange) bool {
			return c.ID == s.ID && c.Spec != nil && (!r.IsStaged || rollout.HasTemplate(s, c.Spec))
		})
	})

	executor.MarkFailedDeploy(d.Draft, stack.Rollout, stack.FindOutcome(lastNumber))
	if sub.noCheckpoint != "" {
		executor.NoteNoCheckpoint(d.Draft, stack, sub.noCheckpoint)
	}

	stack.Project = sub.mergeProject(d.State())
	d.recordInputs(sub, stack, inputs)
	d.inheritDataMark(sub, stack)
	d.resumeImageUpdates(sub, stack)
	stack.SavedRestrictions, stack.WithoutRestart = sub.savedRestrictions, d.listWithoutRestart(sub, stack)

	o := stack.Latest()
	o.State, o.Reason, o.Service, o.WentBack = cluster.RevisionRolling, "", "", false
	o.Migrated, o.KeptRestrictions, o.SetAside, o.OtherWriters = nil, nil, nil, nil
	o.KeptCode, o.Pruned, o.OutdatedFiles = sub.carried.code, sub.carried.pruned, outdated
	r.FollowsUnsafeAttempt = !isNew && !o.WasLive && !o.LeftDataAlone
	o.LeftFiles, o.HostFolders, o.HasOnlyAppended, o.LeftDataAlone = nil, nil, false, false
	r.RouteChecks = readiness.PlanRouteChecks(d.State(), stack, r)
	stack.Rollout = r
	r.Healthy = rollout.ListHealthy(d.State(), stack)
	d.beginRestore(ctx, sub, stack)
	sub.out.Number, sub.out.ID = o.Number, o.ID
	d.keepVariablesUndo(sub)
	sub.out.IsUnchanged = !isNew && wasLive && len(r.Changes) == 0

	_, err = executor.Advance(ctx, d.Draft, stack)
	if err == nil && sub.OnlyRepeats && (!sub.out.IsUnchanged || stack.Latest().State != cluster.RevisionLive) {
		return apierr.Refusal("that is not the live revision of stack %s", stack.ID)
	}
	return err
}

// listWithoutRestart returns the [cluster.Stack.WithoutRestart] after a submission.
func (d draft) listWithoutRestart(sub *submission, stack *cluster.Stack) (names []string) {
	all := control.StackSpecs(d.State(), sub.stack)
	maps.Copy(all, sub.specs())
	for _, name := range slices.Sorted(maps.Keys(all)) {
		isWithout, isKnown := sub.IsWithoutRestart[name]
		if isWithout || (!isKnown && slices.Contains(stack.WithoutRestart, name)) {
			names = append(names, name)
		}
	}
	return names
}

// failedTo wraps err in the wording of Docker's deploy. It returns nil if err is nil.
func failedTo(action, name string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("failed to %s %s: %w", action, name, err)
}
