package stack

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/datasafety"
	"shoal.dev/shoal/internal/control/stack/drift"
	"shoal.dev/shoal/internal/control/stack/executor"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/text"
)

// driftMerge is the result of merging a stack's manual changes into a submission.
type driftMerge struct {
	*drift.Report
	// own has the specs as the command has made them, and merged those with what it keeps. merged lacks a service that
	// stays removed.
	own, merged rollout.Specs
	// restricted names the services that get their saved restrictions back.
	restricted map[string]bool
}

// undoImageDrift gives a deploy the live revision's images where the client has passed on an image that was set
// manually. It comes before the lookups, which are about the image. The mode swarm keeps that image, as Docker does.
func (s *submission) undoImageDrift(snap *store.Snapshot) {
	takesLiveImage := func(service shoalapi.SubmittedService) bool {
		return service.HasLiveImage && cluster.IsComposeMode(service.Spec.Labels)
	}
	if s.cause != transition.Deploy || !slices.ContainsFunc(s.Services, takesLiveImage) {
		return
	}

	found := drift.Scan(snap, s.stack)
	s.Services = slices.Clone(s.Services)
	for i, service := range s.Services {
		name := service.Spec.Name
		if !takesLiveImage(service) || !slices.ContainsFunc(found.Changes[name], drift.Change.IsImage) {
			continue
		}

		// `service rollback` also brings back the label, so the client may have taken a new image for an unchanged one.
		inFile, inRevision := service.Spec.Labels[labelFileImage], found.Services[name].Deployed.Labels[labelFileImage]
		if inFile != inRevision && inFile != "" && inRevision != "" {
			s.Services[i] = withImageOfFile(service, inFile)
			continue
		}

		spec, deployed := cluster.CloneSpec(&service.Spec), found.FindImageSource(name)
		if c := spec.TaskTemplate.ContainerSpec; c != nil { // the validation comes later
			c.Image = cluster.ImageOf(deployed)
		}
		if placement := spec.TaskTemplate.Placement; placement != nil {
			placement.Platforms = cmp.Or(deployed.TaskTemplate.Placement, &swarm.Placement{}).Platforms
		}
		s.Services[i].Spec = *spec
	}
}

// withImageOfFile returns a service with the image that its file names. If it has that tag already, its digest stays.
func withImageOfFile(service shoalapi.SubmittedService, image string) shoalapi.SubmittedService {
	service.HasLiveImage, service.Spec = false, *cluster.CloneSpec(&service.Spec)
	tag, _ := cluster.SplitDigest(cluster.ImageOf(&service.Spec))
	fileTag, fileDigest := cluster.SplitDigest(image)
	hasThatTag := tag != "" && tag == fileTag && fileDigest == ""
	if c := service.Spec.TaskTemplate.ContainerSpec; c != nil && !hasThatTag {
		c.Image, service.Resolve = image, true
	}
	return service
}

// keepDrift gives the submitted specs the manual changes that the submission's command keeps.
func (d draft) keepDrift(ctx context.Context, sub *submission) driftMerge {
	snap := d.State()
	m := driftMerge{drift.Scan(snap, sub.stack), rollout.Specs{}, rollout.Specs{}, map[string]bool{}}
	request := drift.Request{Cause: sub.cause, MayWiden: slices.Contains(sub.Allow, shoalapi.AllowRestrictions)}
	if !drift.Merges(sub.cause) {
		return m
	}

	if sub.cause == transition.VariableChange {
		sub.abandoned = m.ListAbandoned(snap, sub.BasedOn)
	}

	request.IsStackStopped = isStackStopped(snap, sub.stack)
	awaited, submitted := sub.specs().Awaited(), sub.Services
	sub.Services = nil
	for _, service := range submitted {
		name := service.Spec.Name
		known := m.Services[name]
		live, exists := snap.StackService(sub.stack, name)
		switch {
		case exists && len(m.Changes[name]) > 0 && known.Deployed != nil:
			// Only the deployed template tells whether the service has had this version's additions.
			deployed := cluster.ShallowCopy(live)
			deployed.Spec = *known.Deployed
			postponeAdditions(ctx, snap, deployed, &service)
			service.Plain = nil
		case exists && known.Live == nil: // the stack has no revision
			known.Live = &live.Spec
		case !exists && sub.cause.ReplacesData():
			known = drift.Service{Live: sub.restore.Point.LastSpecs[name]}
		}

		own := control.WithStoredDefaults(*drift.WithNetworkIDs(snap, &service.Spec, live))
		if sub.cause == transition.VariableChange && awaited[name] {
			own = keepMigrationIdle(known, own)
		}

		m.own[name] = own
		if !exists && known.Deployed != nil && drift.KeepsExistence(sub.cause) {
			continue
		}

		request.MustNotRun = sub.cause.GoesBack() && awaited[name] && cluster.IsStopped(&own)
		merged, restrictions := drift.Apply(request, known, own)
		if sub.cause == transition.VariableChange && awaited[name] && request.IsStackStopped {
			sub.postponeMigration(ctx, snap, live, &merged)
		}

		sub.noteKept(known, &own, &merged, restrictions)
		if cluster.ImageOf(&merged) != cluster.ImageOf(&own) {
			// These are about the image of the files. Its credentials must not go to another registry.
			service.Login, sub.lookups[name] = "", sub.lookups[name].WithoutImage()
		}

		service.Spec, m.merged[name] = merged, merged
		sub.Services = append(sub.Services, service)
	}
	return m
}

// addKeptRestrictions gives the submitted specs the manual restrictions of removed services. The revision records the
// specs without them, so they are manual changes again.
func (m driftMerge) addKeptRestrictions(snap *store.Snapshot, sub *submission) error {
	unrestricted, err := sub.reapplySavedRestrictions(snap)
	for name, spec := range unrestricted {
		if _, isMerged := m.own[name]; !isMerged {
			m.own[name], m.restricted[name] = control.WithStoredDefaults(spec), true
		}
		m.merged[name] = control.WithStoredDefaults(sub.specs()[name])
	}
	return err
}

// keepMigrationIdle returns the spec of a service whose completion others await, without tasks if a rollback has taken
// them. The old migration must not meet newer tables, so only another image runs.
func keepMigrationIdle(known drift.Service, spec swarm.ServiceSpec) swarm.ServiceSpec {
	if known.Deployed == nil || cluster.ImageOf(known.Deployed) != cluster.ImageOf(&spec) {
		return spec
	}

	if count := rollout.TaskCount(known.Deployed); count != nil && *count == 0 {
		spec.Mode = known.Deployed.Mode
	}
	return spec
}

// noteKept says where a service does not get what the command has asked for, and how to get it.
func (s *submission) noteKept(known drift.Service, own, merged *swarm.ServiceSpec, restrictions []string) {
	if known.KeptNewCode && !cluster.HasSameCode(merged, own) {
		s.warnOfKeptCode(own.Name)
	}
	if len(restrictions) == 0 {
		return
	}

	note := fmt.Sprintf("%s keeps its later %s, unless you add --allow %s",
		own.Name, text.List(restrictions), shoalapi.AllowRestrictions)
	switch {
	case s.cause.ReplacesData():
		s.restoreNotes = append(s.restoreNotes, note+".")
	case s.cause.IsDeploy():
		// The new value is stored all the same, so repeating the command would find nothing to change.
		s.report(check.KeptClosed, "%s keeps its later %s: to undo that, deploy the stack with --allow %s",
			own.Name, text.List(restrictions), shoalapi.AllowRestrictions)
	default:
		s.report(check.KeptClosed, "%s", note)
	}
}

// warnOfRevertedImages names the services whose files ask for the return that an automatic rollback has refused, as
// after a `git revert`. written holds the specs that the services get.
func (s *submission) warnOfRevertedImages(snap *store.Snapshot, h *drift.Report, written rollout.Specs) {
	if !s.cause.IsDeploy() {
		return
	}

	for _, name := range slices.Sorted(maps.Keys(written)) {
		known, spec := h.Services[name], written[name]
		leavesFailedCode := known.KeptNewCode && datasafety.MayUpgradeData(nil, "", known.Live, &spec)
		if !leavesFailedCode || known.Deployed == nil {
			continue
		}

		if !datasafety.MayUpgradeData(nil, "", known.Deployed, withEqualVersions(snap, &spec, known.Deployed)) {
			s.add(shoalapi.PlanFinding{
				Code:   check.FailedRevision,
				Text:   name + " returns to its earlier code, but a failed revision may have upgraded its data",
				Remedy: s.offerHistory(undoGuide),
			})
		}
	}
}

// isStackStopped reports whether none of a stack's replicated services has replicas. Migrations do not count.
func isStackStopped(snap *store.Snapshot, stack string) bool {
	specs := control.StackSpecs(snap, stack)
	awaited := specs.Awaited()
	for name, spec := range specs {
		if spec.Mode.Replicated != nil && !cluster.IsStopped(&spec) && !awaited[name] {
			return false
		}
	}
	return true
}

// checkOwnSpecs takes the client's specs through the checks of a write, where the rehearsal has not seen them because a
// manual change has prevailed. The revision records them, and an admin may roll back to it. d has the rehearsal.
func (d draft) checkOwnSpecs(
	ctx context.Context,
	sub *submission,
	m driftMerge,
	r *cluster.Rollout,
	before *store.Snapshot,
) error {
	if !sub.isFromFiles() {
		return nil
	}

	for _, name := range slices.Sorted(maps.Keys(m.own)) {
		own := m.own[name]
		var written *swarm.ServiceSpec
		if merged, isWritten := m.merged[name]; isWritten {
			written, own.Mode = &merged, merged.Mode // a policy's total is checked when the replicas start
		}

		// What a kept restriction has replaced was in an earlier revision, which has passed the checks.
		if m.restricted[name] || drift.IsCovered(&own, m.Services[name].Deployed, written) {
			continue
		}

		scratch, change := draft{d.Scratch()}, &cluster.ServiceChange{Name: name}
		if _, err := executor.WriteService(ctx, scratch.Draft, sub.stack, r, change, own,
			sub.lookups[name]); err != nil {
			return failedTo("check the files of service", name, err)
		}
		scratch.findInputs(ctx, sub, m, before)
	}
	return nil
}

// listRecordedSpecs returns the specs for a submission's revision: those that its services get, without the manual
// changes. written has the former, and snap is the rehearsal.
func (m driftMerge) listRecordedSpecs(
	ctx context.Context,
	snap *store.Snapshot,
	sub *submission,
	written rollout.Specs,
) rollout.Specs {
	recorded, submitted := maps.Clone(written), sub.specs()
	record := func(spec swarm.ServiceSpec) {
		recorded[spec.Name] = history.AsRecorded(visible.To(ctx), snap, policy.Fill(policy.For(snap, sub.stack), spec))
	}

	for name, own := range m.own {
		merged, isWritten := m.merged[name]
		if !isWritten {
			record(own)
		} else if s, _ := snap.ServiceByName(name); !control.SameSpec(own, merged) {
			record(drift.Merge(&merged, &own, &s.Spec)) // the write may have completed the spec
		}
	}

	for name, changes := range m.Changes {
		_, isOwn := m.own[name]
		_, isSubmitted := submitted[name]
		known := m.Services[name]
		s, exists := snap.StackService(sub.stack, name)
		switch keepsExistence := drift.KeepsExistence(sub.cause); {
		case isOwn, isSubmitted && sub.cause != transition.ImageUpdate: // the spec is the command's
		case known.Deployed == nil && keepsExistence:
			delete(recorded, name)
		case known.Live == nil && sub.cause == transition.ImageUpdate:
			record(*known.Deployed)
		case exists && known.Deployed != nil:
			spec := &s.Spec
			if !isSubmitted {
				spec = cmp.Or(s.SpecInForce(), spec)
			}

			kept, _ := drift.SplitByOutcome(known, changes, spec)
			record(drift.Without(known, kept, spec))
		}
	}

	if sub.cause.ReplacesData() {
		sub.restore.Point.RecordWithoutState(recorded, record)
	}
	return recorded
}

// report returns what becomes of each manual change. before and after are the cluster state around the rehearsal.
func (m driftMerge) report(before, after *store.Snapshot, sub *submission) (all []shoalapi.HandChange) {
	if sub.cause == transition.Comparison || sub.cause == transition.ImageUpdate { // neither has a plan of its own
		return nil
	}

	for _, name := range slices.Sorted(maps.Keys(m.Changes)) {
		var spec *swarm.ServiceSpec
		if s, exists := after.StackService(sub.stack, name); exists {
			spec = &s.Spec
		}

		kept, undone := drift.SplitByOutcome(m.Services[name], m.Changes[name], spec)
		i := slices.IndexFunc(sub.Services, func(s shoalapi.SubmittedService) bool { return s.Spec.Name == name })
		if i >= 0 && sub.cause == transition.Deploy {
			// What a deploy leaves is in the files now, unless the client has taken it from the service.
			isInFiles := func(c drift.Change) bool { return !c.IsImage() || !sub.Services[i].HasLiveImage }
			kept = slices.DeleteFunc(kept, isInFiles)
		}
		all = slices.Concat(all, m.Describe(before, name, kept, true), m.Describe(before, name, undone, false))
	}
	return all
}
