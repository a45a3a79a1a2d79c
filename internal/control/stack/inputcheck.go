package stack

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/variables"
	"shoal.dev/shoal/internal/control/transition"
)

// This file puts a submission before the check of operators' inputs, which is [control.OperatorInputs].
// See docs/internals/design/authorization.md.

// labelFileImage is the label in which Docker's deploy keeps the `image` of the Compose file.
const labelFileImage = "com.docker.stack.image"

// findInputs adds to sub.inputs. before is the cluster state without the submission, and d has all of it.
func (d draft) findInputs(ctx context.Context, sub *submission, m driftMerge, before *store.Snapshot) {
	after := d.State()
	hasPlaceholders := d.Manager.IsFork() && sub.IsUnfinished // they would look like changes of host folders
	isRestricted := !roles.ActsAsAdmin(ctx) || after.Preview(sub.stack) != nil
	if hasPlaceholders || isRestricted || sub.cause == transition.Comparison {
		return
	}

	request := control.StackRequest{
		Stack:          sub.stack,
		Before:         before,
		After:          after,
		ReadsVariables: sub.isFromFiles(),
		Files:          sub.findOperatorFiles(),
		IsRestore:      sub.cause.ReplacesData(),
	}

	// An image update only gives accepted specs their tags' digests, so no variable can enter it. Holding it up would
	// let a pipeline's variable stop the security updates of a proxy.
	if sub.cause != transition.ImageUpdate {
		request.Changes = listStackChanges(before, after)
	}

	// A service also becomes admin-only without a change of its own, when a privileged one joins its namespaces.
	hasOperators := control.HasOperators(before, sub.stack)
	for _, s := range after.StackServices(sub.stack) {
		request.Specs = append(request.Specs, &s.Spec)
		if hasOperators {
			sub.findKeptSettings(before, after, &s.Spec, m)
		}
	}
	sub.inputs.Find(ctx, request)
}

// checkInputs refuses a submission that has inputs, unless it accepts exactly those. It reports whether it accepts any.
// before is the cluster state without the submission, and d has all of it.
func (d draft) checkInputs(
	ctx context.Context,
	sub *submission,
	m driftMerge,
	r *cluster.Rollout,
	before *store.Snapshot,
) (accepts bool, _ error) {
	d.findInputs(ctx, sub, m, before)
	if err := d.checkOwnSpecs(ctx, sub, m, r, before); err != nil {
		return false, err
	}

	who, _ := roles.PersonFrom(ctx)
	isAttended := who.Via != "git" && sub.cause != transition.ImageUpdate
	found, err := sub.inputs.Judge(sub.stack, sub.Allow, isAttended)
	accepts = err == nil && len(found) > 0

	// A plan also lists the accepted inputs, since the console compares its plans before and after.
	if sub.ListsLosses && d.Manager.IsFork() {
		sub.out.Findings = append(sub.out.Findings, found...)
		return accepts, nil
	}
	return accepts, err
}

// findOperatorFiles returns the stored files that a submission has read again, if they are an operator's, or nil.
func (s *submission) findOperatorFiles() *control.OperatorInput {
	use := s.Variables
	if !s.isFromFiles() || use == nil || use.FilesBy == nil || use.FilesBy.IsAdmin {
		return nil
	}

	content, _ := store.Marshal([]any{s.Files, s.Attachments, use.Committed, use.Profiles}) // it is plain data
	return &control.OperatorInput{
		Version: fmt.Sprintf("files %x", sha256.Sum256(content)),
		Origin: fmt.Sprintf("%s has deployed the files of revision %d",
			cmp.Or(use.FilesBy.Name, "an unknown user"), s.BasedOn),
		Advice: "to replace them, deploy the stack from a folder that you have checked",
		Accept: func(_ *store.Tx, admin *cluster.InputAuthor) { s.Variables.FilesBy = admin },
	}
}

// findKeptSettings adds what a service that becomes admin-only keeps from the time when operators could change it:
// manual changes, and an image that the client has taken from the service.
func (s *submission) findKeptSettings(before, after *store.Snapshot, spec *swarm.ServiceSpec, m driftMerge) {
	old, existed := before.StackService(s.stack, spec.Name)
	if !existed || roles.CheckConfined(after, spec) == nil || control.VouchesFor(before, &old.Spec, spec) {
		return
	}

	input := control.OperatorInput{
		Version: fmt.Sprintf("service %s %d", old.ID, old.Version.Index),
		Effect:  control.DescribeAdminOnly(after, spec),
	}

	own, merged := m.own[spec.Name], m.merged[spec.Name]
	merged.Mode, merged.TaskTemplate.ForceUpdate = own.Mode, own.TaskTemplate.ForceUpdate // operators may scale any service
	switch {
	case !control.SameSpec(own, merged):
		input.Origin = "an operator may have made the changes by hand that " + spec.Name + " keeps"
		input.Advice = "the stack's status lists them, and a deploy from a folder undoes them"
	case s.isFromFiles() && keepsOtherImage(before, &old.Spec, spec):
		input.Origin = fmt.Sprintf("an operator may have chosen the image %s, which %s keeps in place of %s",
			cluster.ImageOf(spec), spec.Name, spec.Labels[labelFileImage])
		input.Advice, input.Action = "to get the image of the Compose file, deploy with --pull", shoalapi.ActionPull
	default:
		return
	}
	s.inputs.Add(input)
}

// keepsOtherImage reports whether a service keeps a registry's image that is not the one which its file names. A client
// keeps the image, for its digest, if the service has the label of the file's image, and an operator can set that label.
func keepsOtherImage(snap *store.Snapshot, old, spec *swarm.ServiceSpec) bool {
	image := cluster.ImageOf(spec)
	if _, isSwarms := snap.ImageByRef(image); isSwarms || image != cluster.ImageOf(old) {
		return false
	}

	normalize := func(ref string) string {
		name, _, _ := strings.Cut(ref, "@")
		if named, err := reference.ParseNormalizedNamed(name); err == nil {
			return reference.TagNameOnly(named).String()
		}
		return name
	}

	written := spec.Labels[labelFileImage]
	hasOtherDigest := strings.Contains(written, "@") && !strings.HasSuffix(image, written[strings.Index(written, "@"):])
	return written != "" && (normalize(written) != normalize(image) || hasOtherDigest)
}

// listStackChanges returns the differences between two states in the kinds of record that a Compose file describes. It
// covers all stacks, because a variable can also choose an object's name.
func listStackChanges(before, after *store.Snapshot) []store.Event {
	return slices.Concat(
		listChanges(before, after, func(a, b *cluster.Service) bool { return control.SameSpec(a.Spec, b.Spec) }),
		listChanges(before, after, func(a, b *cluster.Network) bool { return isStoredAlike(a.Spec, b.Spec) }),
		listChanges(before, after, func(a, b *cluster.Secret) bool { return isStoredAlike(a.Spec, b.Spec) }),
		listChanges(before, after, func(a, b *cluster.Config) bool { return isStoredAlike(a.Spec, b.Spec) }),
	)
}

// listChanges returns an event for each record of one kind that was created, changed or removed.
func listChanges[T interface {
	cluster.Object
	comparable
}](before, after *store.Snapshot, isSame func(a, b T) bool) (changes []store.Event) {
	for record := range store.List[T](after) {
		change := store.Event{Kind: record.Kind(), ID: record.Key(), New: record}
		if old, existed := store.Get[T](before, record.Key()); existed {
			if old == record || isSame(old, record) {
				continue
			}
			change.Old = old
		}
		changes = append(changes, change)
	}

	for old := range store.List[T](before) {
		if _, exists := store.Get[T](after, old.Key()); !exists {
			changes = append(changes, store.Event{Kind: old.Kind(), ID: old.Key(), Old: old})
		}
	}
	return changes
}

// isStoredAlike reports whether a and b are equal, apart from the difference between nil and empty.
func isStoredAlike(a, b any) bool {
	x, errX := store.Marshal(a)
	y, errY := store.Marshal(b)
	return errX == nil && errY == nil && slices.Equal(x, y)
}

// noteFilesAuthor sets the [cluster.VariableUse.FilesBy] of a submission that has Variables.
func (s *submission) noteFilesAuthor(ctx context.Context, snap *store.Snapshot) {
	s.Variables = new(*s.Variables) // the request's own stays as it is
	author := control.NewInputAuthor(ctx)
	s.Variables.FilesBy = author

	config, exists := snap.ConfigByName(cluster.RevisionName(s.stack,
		cmp.Or(s.BasedOn, history.LatestNumber(snap, s.stack))))
	if !exists {
		return
	}

	base := history.ReadRevision(config)
	earlier := variables.FindFilesAuthor(snap, s.stack, base)
	isRereadByAdmin := author.IsAdmin && s.BasedOn != 0 // who has not seen the stored files
	isAcceptance := author.IsAdmin && !earlier.IsAdmin
	if isRereadByAdmin || (s.repeatsSources(base) && !isAcceptance) {
		s.Variables.FilesBy = &earlier
	}
}

// repeatsSources reports whether a submission has the files of a revision, and the options with which they were read.
func (s *submission) repeatsSources(r cluster.Revision) bool {
	if r.Variables == nil || !slices.Equal(s.Files, r.Files) || !slices.Equal(s.Attachments, r.Attachments) {
		return false
	}

	// What follows from the stored variables may differ. Any other field counts, also one that is added later.
	options := func(use cluster.VariableUse) string {
		use.Number, use.Stored, use.Unset, use.EnvFiles, use.FilesBy = 0, nil, nil, nil, nil
		use.Images = nil
		encoded, _ := store.Marshal(use) // it is plain data
		return string(encoded)
	}
	return options(*s.Variables) == options(*r.Variables)
}
