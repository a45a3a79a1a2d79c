package control

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/datasafety"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// UpdateOptions holds the options of [Control.UpdateService].
type UpdateOptions struct {
	EncodedAuth string // the X-Registry-Auth header
	// RegistryAuthFrom selects the spec whose credentials to keep if EncodedAuth is empty; "" means "spec". It is
	// only validated: credentials are stored by repository, so those of both specs are kept.
	RegistryAuthFrom swarm.RegistryAuthSource
	Rollback         string // "previous" ignores the spec and restores PreviousSpec; otherwise "" or "none"
	QueryRegistry    bool
	// IfChanged leaves a service that has the spec already as it is: no job runs, and no paused update resumes.
	IfChanged bool
	// IsScaling keeps the rollback target if the update changes no task's template.
	IsScaling bool
	// FollowsTag marks an automatic image update, for which no registry or node is asked.
	FollowsTag bool
	// Back is set if the spec is an earlier one to which the service returns, and Culprit if a revision has failed.
	// Continues marks a later move of a rollout's change. [transition.Request] explains all three.
	Back      transition.Cause
	Culprit   string
	Continues bool

	isDeploy    bool // see applyManualScale
	isOperation bool // see [Manager.OperateService]
}

// UpdateService replaces a service's spec if version is current.
func (c *Control) UpdateService(
	ctx context.Context,
	ref string,
	version uint64,
	spec swarm.ServiceSpec,
	opts UpdateOptions,
) (*swarm.ServiceUpdateResponse, error) {
	m, err := c.ActiveManager()
	if err != nil {
		return nil, err
	}

	rollback := opts.Rollback == "previous"
	if rollback {
		opts.Back = transition.ServiceRollback
	}
	if rollback && opts.EncodedAuth != "" {
		if err := checkAuth(opts.EncodedAuth); err != nil {
			return nil, err
		}
	}

	opts.isDeploy = opts.IfChanged || opts.FollowsTag || omitsReplicas(spec)
	if !rollback {
		spec = WithStoredDefaults(spec)
		if err := CheckServiceSpec(spec, opts.EncodedAuth); err != nil {
			return nil, err
		}
	}

	old, err := findTarget(ctx, m.Store.Snapshot(), "service", ref, serviceName)
	if err != nil { // a new leader may lack it; otherwise the transaction says what is wrong
		old = nil
	}
	if old != nil && !opts.Back.GoesBack() { // an earlier spec may predate the check
		if err := cluster.CheckRestrictingLabels(&spec, &old.Spec); err != nil {
			return nil, err
		}
	}

	opts.isOperation = opts.IsScaling && !rollback && old != nil && cluster.SameTemplate(&old.Spec, &spec)

	var found Lookups
	switch {
	case rollback && old != nil && old.PreviousSpec != nil:
		found.takenByDocker = m.checkClearOfDocker(ctx, *old.PreviousSpec, old)
	case rollback, opts.FollowsTag: // a check acts as an admin, on a spec that an operator may have written
	default:
		found, err = c.lookUpForRequest(ctx, m, old, &spec, opts.EncodedAuth, opts.QueryRegistry && old != nil)
		if err != nil {
			return nil, err
		}
	}

	before := m.Store.Snapshot()
	warnings, err := m.updateService(ctx, ref, version, spec, opts, found)
	if err == nil && old != nil {
		warnings = append(warnings, warnOfOperatorObjects(before, m.Store.Snapshot(), old.ID)...)
		warnings = append(warnings, warnOfSkippedCheckpoint(m.Store.Snapshot(), old)...)
		warnings = append(warnings, warnOfPendingChange(m.Store.Snapshot(), old)...)
		warnings = append(warnings, warnOfUncheckedRollback(m.Store.Snapshot(), old, opts)...)
	}
	return &swarm.ServiceUpdateResponse{Warnings: append([]string{}, warnings...)}, err
}

// warnOfSkippedCheckpoint names the volumes with [cluster.LabelCheckpoint] on which an update of a single service starts
// other code. Only the rollout of a whole stack can take a checkpoint. snap has the updated service.
func warnOfSkippedCheckpoint(snap *store.Snapshot, old *cluster.Service) []string {
	s, exists := store.Get[*cluster.Service](snap, old.ID)
	if !exists || cluster.CompareProgram(&old.Spec.TaskTemplate, &s.Spec.TaskTemplate) != cluster.NewCode {
		return nil
	}

	var names []string
	for name, m := range homes.Mounts(homes.NextTask(s, 1)) {
		records := slices.Collect(snap.VolumesByName(name))
		isLabelled := slices.ContainsFunc(records, func(v *cluster.Volume) bool { return v.Settings.Checkpoint > 0 })
		if isLabelled && !m.ReadOnly && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return nil
	}

	return []string{fmt.Sprintf("%s starts other code without a checkpoint of %s, despite %s: "+
		"only 'shoal deploy' and 'shoal stack deploy' take one", s.Spec.Name, text.List(names), cluster.LabelCheckpoint)}
}

// warnOfUncheckedRollback says so if an update of a single service takes its code back, or has a failure action that
// would, whatever the newer code has done to its data. snap has the updated service.
func warnOfUncheckedRollback(snap *store.Snapshot, old *cluster.Service, opts UpdateOptions) []string {
	s, exists := store.Get[*cluster.Service](snap, old.ID)
	if !exists || opts.FollowsTag || !datasafety.MayStay(s) {
		return nil
	}

	running := old.SpecInForce()
	if running == nil || !datasafety.MayUpgradeData(nil, s.ID, running, &s.Spec) {
		return nil
	}

	switch action := cmp.Or(s.Spec.UpdateConfig, &swarm.UpdateConfig{}).FailureAction; {
	case opts.Back.GoesBack():
		return []string{s.Spec.Name + " returns to its previous code, which may be unable to read the data that " +
			"has been written since. To take the data back too, see 'shoal docs undo-a-release'"}
	case action == swarm.UpdateFailureActionRollback:
		return []string{"if this update of " + s.Spec.Name + " fails, its failure action starts the earlier code " +
			"even on data that the new code has upgraded. Only a deploy checks the data first"}
	}
	return nil
}

// updateService writes an update whose spec is valid.
func (m *Manager) updateService(
	ctx context.Context,
	ref string,
	version uint64,
	spec swarm.ServiceSpec,
	opts UpdateOptions,
	found Lookups,
) (warnings []string, err error) {
	rollback := opts.Rollback == "previous"
	lost, err := m.updateAndWarn(ctx, opts.Back.GoesBack(), func(tx *store.Tx) error {
		warnings = slices.Clone(found.warnings)
		old, err := findTarget(ctx, tx.Snapshot, "service", ref, serviceName)
		if err != nil {
			return err
		}

		usePreviousAuth := opts.EncodedAuth == "" && opts.RegistryAuthFrom == swarm.RegistryAuthFromPreviousSpec
		if usePreviousAuth && old.PreviousSpec == nil {
			return invalidArgument("service does not have a previous spec")
		}
		if old.Version.Index != version {
			return errOutOfSequence()
		}

		s := old.Clone().(*cluster.Service)
		prev := s.Spec
		if rollback {
			if old.PreviousSpec == nil && old.HookWait != nil {
				transition.StopFirstHooks(s, m.Store.Now())
				tx.Write(store.PutState(s))
				return nil
			}
			if old.PreviousSpec == nil {
				return errdefs.ErrFailedPrecondition.WithMessage("service " + old.ID + " does not have a previous spec")
			}

			if err := checkFilesNotShared(tx.Snapshot, old); err != nil {
				return err
			}

			s.Spec = *cluster.CloneSpec(old.PreviousSpec)
		} else {
			s.Spec = spec
		}
		HideIfSkipped(tx.Snapshot, &s.Spec)

		if old.JobStatus != nil && updateStartsRun(old, &s.Spec) {
			startNextRun(s, m.Store.Now())
		}

		if !rollback {
			if w := applyManualScale(s, old, opts.isDeploy, m.Store.Now()); w != "" {
				warnings = append(warnings, w)
			}
		}

		if s.Spec.Name != old.Spec.Name {
			return errdefs.ErrNotImplemented.WithMessage("renaming services is not supported")
		}
		if ModeName(s.Spec.Mode) != ModeName(old.Spec.Mode) {
			return errdefs.ErrNotImplemented.WithMessage("service mode change is not allowed")
		}

		warnings = append(warnings, m.keepLocksOfRequest(tx.Snapshot, &s.Spec, opts.Back.GoesBack())...)
		if err := admitUpdate(ctx, tx.Snapshot, s, old, opts); err != nil {
			return err
		}
		if err := checkService(ctx, tx.Snapshot, s, old, rollback); err != nil {
			return err
		}

		isUnchanged := opts.IfChanged && !rollback && SameSpec(s.Spec, prev)
		if !isUnchanged { // this check writes
			if err := checkFileReferences(ctx, tx, &s.Spec, old); err != nil {
				return err
			}
		}

		if err := checkComposeModeKept(s, old); err != nil && !rollback {
			return err
		}

		notices, err := m.useImages(ctx, tx, s, old, found.local)
		if err != nil {
			return err
		}
		warnings = append(warnings, notices...)
		if rollback && old.JobStatus == nil {
			warnings = append(warnings, warnOfRebuiltTag(tx.Snapshot, s, old)...)
		}

		if err := applyDataPolicy(tx, s, old); err != nil {
			return err
		}
		if err := checkIngressExists(tx.Snapshot, s, old); err != nil {
			return err
		}

		if !m.isDeploy { // a deploy checks all its services at once
			warnings = append(warnings, warnOfVolumeOptions(tx.Snapshot, s, old)...)
		}
		if !opts.isDeploy {
			for _, loss := range findGainedOutboundAccess(tx.Snapshot, s, old) {
				warnings = append(warnings, loss.Text+": "+loss.Advice)
			}
		}

		auth, loginWarnings := admitLogin(ctx, tx.Snapshot, s, old, opts.EncodedAuth)
		warnings = append(warnings, loginWarnings...)
		if isUnchanged {
			storeCredentials(tx, old, old, auth)
			warnings = append(warnings, serviceWarnings(ctx, tx.Snapshot, s, old)...)
			return nil
		}

		if old.KeepsPrevious() && old.PreviousSpec != nil { // the tasks have that template
			s.Spec.TaskTemplate = keepTemplate(old.PreviousSpec.TaskTemplate, s.Spec.TaskTemplate)
		}
		s.Spec.TaskTemplate = keepTemplate(old.Spec.TaskTemplate, s.Spec.TaskTemplate)

		if s.Spec.Mode.Replicated != nil && s.Replicas() == 0 {
			tx.NoteStop(s)
		}

		updateTagStatus(tx, s, old, opts)
		setUpdateState(tx, s, old, transition.Request{
			Back:            opts.Back,
			Culprit:         opts.Culprit,
			Continues:       opts.Continues,
			IsOperation:     opts.isOperation,
			ChangesSpec:     !SameSpec(s.Spec, prev),
			ChangesEndpoint: !sameEndpoint(prev, s.Spec),
			Now:             m.Store.Now(),
		})
		tx.Write(store.PutBoth(s.Clone()))
		storeCredentials(tx, s, old, auth)
		warnings = append(warnings, serviceWarnings(ctx, tx.Snapshot, s, old)...)
		if !m.isDeploy { // a deploy names that among its losses
			writers, err := checkWritersAtStart(ctx, tx.Snapshot, s, old)
			if err != nil {
				return cmp.Or(checkRole(ctx, tx.Snapshot, store.Event{Kind: s.Kind(), Old: old, New: s}), err)
			}
			warnings = append(warnings, writers...)
		}
		return cmp.Or(checkQuota(ctx, tx.Snapshot, s, old), claimPorts(ctx, tx, s, old), found.takenByDocker)
	})
	return append(warnings, slices.DeleteFunc(lost, strlist.Among(warnings))...), err
}

// checkFilesNotShared refuses the rollback of a single service that would change the files of a lasting folder under
// another service. s must have a previous spec.
func checkFilesNotShared(snap *store.Snapshot, s *cluster.Service) error {
	stack := snap.StackOf(s)
	if stack == nil {
		return nil
	}

	outdated, present := stack.Latest().OutdatedFiles, cluster.ListDeliveries(&s.Spec.TaskTemplate)
	changed := slices.DeleteFunc(outdated.ListCurrent(s.PreviousSpec), func(d cluster.FolderDelivery) bool {
		return slices.Contains(present, d)
	})

	for _, other := range snap.StackServices(stack.ID) {
		for _, theirs := range outdated.ListCurrent(&other.Spec) {
			overlaps := func(d cluster.FolderDelivery) bool { return d.Covers(theirs) || theirs.Covers(d) }
			if other.ID != s.ID && !slices.Contains(changed, theirs) && slices.ContainsFunc(changed, overlaps) {
				return apierr.Refusal("%s cannot go back alone, because %s uses its files in the volume %s: "+
					"run 'shoal stack rollback %s'", s.Spec.Name, other.Spec.Name, theirs.Volume, stack.ID)
			}
		}
	}
	return nil
}

// sameEndpoint reports whether two specs have the same ports and endpoint mode once defaults are filled in.
func sameEndpoint(a, b swarm.ServiceSpec) bool {
	return SameSpec(swarm.ServiceSpec{EndpointSpec: a.EndpointSpec}, swarm.ServiceSpec{EndpointSpec: b.EndpointSpec})
}

// sameTemplateWithDefaults reports whether two task templates are equal once defaults are filled in.
func sameTemplateWithDefaults(a, b swarm.TaskSpec) bool {
	return SameSpec(swarm.ServiceSpec{TaskTemplate: a}, swarm.ServiceSpec{TaskTemplate: b})
}

// SameSpec reports whether two specs are equal once defaults are filled in.
func SameSpec(a, b swarm.ServiceSpec) bool {
	setAllDefaults(&a)
	setAllDefaults(&b)
	x, errX := store.Marshal(a)
	y, errY := store.Marshal(b)
	return errX == nil && errY == nil && bytes.Equal(x, y)
}
