package stack

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/destructive"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/passwords"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/stack/variables"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/text"
)

// isFromFiles reports whether a client has made the specs from Compose files, so that the swarm must complete them.
func (s *submission) isFromFiles() bool { return s.cause.IsDeploy() || s.BasedOn != 0 }

// storeVariables checks that the client has read the current variables, and writes the submission's change of them.
func (d draft) storeVariables(ctx context.Context, sub *submission) error {
	if sub.Variables != nil {
		sub.noteFilesAuthor(ctx, d.State())
	}

	old := d.State().VariablesForDeploy(sub.stack)
	switch {
	case sub.Variables == nil && sub.VariableChange != nil:
		return apierr.Invalid("a submission with a VariableChange also needs Variables")
	case sub.Variables == nil: // checkDestructive judges a client that has not read them
		return nil
	case sub.Variables.Number != old.Number:
		return errdefs.ErrConflict.WithMessage(fmt.Sprintf(
			"the variables of stack %s were changed meanwhile, so nothing was deployed: repeat the command", sub.stack))
	case sub.VariableChange == nil:
		return nil
	}

	if err := variables.Change(ctx, d.Draft, d.State().Variables(sub.stack, false), *sub.VariableChange); err != nil {
		return err
	}

	changed := d.State().VariablesForDeploy(sub.stack)
	if changed.Number == old.Number {
		return nil
	}

	if err := checkDependents(*sub.VariableChange, old.VariableSet, changed.VariableSet); err != nil {
		return err
	}

	sub.Variables.Number = changed.Number
	sub.undo = changed.UndoTo(old.VariableSet)
	sub.undo.Unaccepted = old.Unaccepted
	return nil
}

// checkDependents refuses a change whose client does not follow references, and so has made specs with stale values.
func checkDependents(change cluster.VariableChange, old, changed cluster.VariableSet) error {
	for _, id := range old.ListDependents(change, changed) {
		if !slices.Contains(change.Dependents, id) {
			return apierr.Refusal("this also changes variable %s, and the client is too old to follow that:\n"+
				"upgrade the client, or add --no-deploy and then deploy", id)
		}
	}
	return nil
}

// keepVariablesUndo stores what [variables.Settle] needs, once the submission has its revision.
func (d draft) keepVariablesUndo(sub *submission) {
	if sub.undo == nil {
		return
	}

	record := cluster.ShallowCopy(d.State().Variables(sub.stack, false))
	record.Undo = sub.undo
	record.Undo.Revision = sub.out.ID
	d.Apply(store.PutSpec(record))
}

// findLockouts returns a finding for each secret that a submission generates although existing data may need an earlier
// value. before is the cluster state without the submission.
func (d draft) findLockouts(
	ctx context.Context,
	sub *submission,
	before *store.Snapshot,
	adoptions []cluster.VolumeRequest,
) (found []destructive.Change) {
	if before.Preview(sub.stack) != nil { // it must not get production's passwords
		return nil
	}

	deploy := passwords.Deploy{Specs: sub.specs()}
	deploy.HostHasVolume = func(name string) bool { return d.hostHasVolume(ctx, name) }
	for _, adoption := range adoptions {
		deploy.Adopted = append(deploy.Adopted, adoption.Volume)
	}
	for _, spec := range sub.GeneratedSecrets {
		_, exists := before.SecretByName(spec.Name)
		if !exists && before.Variables(sub.stack, false).Secrets[spec.Name] == nil {
			deploy.Generated = append(deploy.Generated, spec.Name)
		}
	}

	for _, lockout := range passwords.FindLockouts(before, deploy) {
		found = append(found, destructive.Lockout(lockout))
	}
	return found
}

// fileName identifies a secret or config, whatever its version.
type fileName struct{ kind, name string }

// findBaseVersions returns the IDs for the secrets and configs whose content a submission lacks. They come from the
// revision that it is based on, or else from the stack's services. The newest versions may belong to a revision that
// was rolled back.
func (s *submission) findBaseVersions(snap *store.Snapshot) (map[fileName]string, error) {
	isSubmitted := map[fileName]bool{}
	for _, spec := range s.Secrets {
		isSubmitted[fileName{"secret", spec.Name}] = true
	}
	for _, spec := range s.Configs {
		isSubmitted[fileName{"config", spec.Name}] = true
	}

	if s.BasedOn == 0 {
		return findVersionsInUse(snap, s.stack, isSubmitted), nil
	}

	config, err := history.FindRollback(snap, s.stack, s.BasedOn)
	if err != nil {
		return nil, err
	}

	ids := map[fileName]string{}
	for _, spec := range history.ReadRevision(config).Services {
		for _, ref := range history.FileReferences(&spec) {
			if name := (fileName{ref.Kind, ref.Name}); !isSubmitted[name] && ids[name] == "" {
				ids[name] = s.chooseVersion(snap, ref, false)
			}
		}
	}
	return ids, nil
}

// findVersionsInUse returns the IDs of the newest versions of a stack's own secrets and configs that its services have,
// unless a rotation has replaced those.
func findVersionsInUse(snap *store.Snapshot, stack string, isLeftOut map[fileName]bool) map[fileName]string {
	ids := map[fileName]string{}
	for _, service := range snap.StackServices(stack) {
		for _, ref := range history.FileReferences(&service.Spec) {
			name, used := fileName{ref.Kind, ref.Name}, control.FindVersion(snap, *ref.Id)
			isOwn := readFile(snap, used.ID).stack() == stack
			if isLeftOut[name] || !isOwn || ref.Latest(snap).HasRotatedOut(snap, used) {
				continue
			}
			if ids[name] == "" || used.VersionNumber() > control.FindVersion(snap, ids[name]).VersionNumber() {
				ids[name] = used.ID
			}
		}
	}
	return ids
}

// keepCurrentVariables gives a rollback the specs that the client has made with today's variables, if there are any,
// and names the variables that have changed since the revision. One of them may be a password that was rotated.
func (s *submission) keepCurrentVariables(snap *store.Snapshot, revision cluster.Revision, r shoalapi.Rollback) {
	s.Variables = revision.Variables
	if revision.Variables == nil || r.IsExact {
		return
	}

	// See [draft.takeBackImageVariables], which also reports an error.
	stored := snap.VariablesForDeploy(s.stack).VariableSet
	imageChanges := stored.ListImageChanges(*revision.Variables)
	if next, err := stored.WithImageVariables(imageChanges, "", time.Time{}); err == nil {
		stored = next
	}

	changed := stored.ChangedSince(*revision.Variables)
	if len(changed) == 0 {
		return
	}

	// A variable that refers to one of those follows it back.
	var returning []cluster.VariableID
	for _, v := range imageChanges {
		returning = append(returning, v.VariableID)
	}
	returning = stored.WithReferrers(returning)

	var names []string
	for _, id := range changed {
		if !slices.Contains(returning, id) {
			names = append(names, id.String())
		}
	}

	current, number := r.WithVariables, s.out.RolledBackTo
	if current == nil || choosesOtherImages(current, revision) {
		if len(names) > 0 {
			s.report(check.StoredVariables,
				"the services get the values that revision %d had for %s; the next deploy uses the stored values again",
				number, text.ListSome(names, 10))
		}
		return
	}

	s.out.Actions = nil // findBaseVersions says which versions are restored
	s.BasedOn, s.Variables, s.Secrets, s.Configs = number, current.Variables, current.Secrets, current.Configs
	if len(names) > 0 {
		s.add(shoalapi.PlanFinding{
			Code: check.StoredVariables,
			Text: fmt.Sprintf("the rollback does not undo what was stored for %s after revision %d",
				text.ListSome(names, 10), number),
			Remedy: shoalapi.Remedy{Text: "To go back, use 'shoal env set'", Action: shoalapi.ActionStoreVariables},
		})
	}

	awaited := rollout.Specs(revision.Services).Awaited()
	for _, service := range current.Services {
		name := service.Spec.Name
		i := slices.IndexFunc(s.Services, func(old shoalapi.SubmittedService) bool { return old.Spec.Name == name })
		if i < 0 || wasTakenBack(snap, s.stack, name, revision) {
			continue
		}

		if awaited[name] {
			s.keepFromRunning(snap, &service.Spec)
		}
		s.Services[i] = service
	}
}

// wasTakenBack reports whether a user has already rolled a service back to its spec in a revision. It then does not run
// with the stored values, which may be what has made it crash, and a rollback of the stack must not give it those.
func wasTakenBack(snap *store.Snapshot, stack, name string, revision cluster.Revision) bool {
	service, exists := snap.StackService(stack, name)
	return exists && transition.IsRollback(service) && history.HasSpecOf(snap, revision, &service.Spec)
}

// refreshSources gives the latest revision the files of a deploy that has changed no service. If a value was replaced by
// a placeholder, a later change of that variable must find the placeholder. An operator does not replace an admin's
// files that way, and an admin accepts an operator's.
func (d draft) refreshSources(ctx context.Context, sub *submission, config *cluster.Config, next cluster.Revision) {
	use := next.Variables
	if use == nil || use.IsPartial || len(next.Files) == 0 {
		return
	}

	kept := history.ReadRevision(config)
	hasOtherFiles := !slices.Equal(kept.Files, next.Files) || !slices.Equal(kept.Attachments, next.Attachments)
	author, nextAuthor := variables.FindFilesAuthor(d.State(), sub.stack, kept), use.FilesBy
	isAcceptance := nextAuthor != nil && nextAuthor.IsAdmin && !author.IsAdmin
	switch {
	case kept.Variables != nil && !usesVariables(kept.Variables) && !usesVariables(use) && !isAcceptance:
		return
	case author.IsAdmin && nextAuthor != nil && !nextAuthor.IsAdmin:
		if hasOtherFiles {
			sub.report(check.StoredVariables,
				"revision %d keeps the files that %s has deployed, so 'shoal env set' reads those and not yours",
				cluster.RevisionNumber(&config.Spec), cmp.Or(author.Name, "an admin"))
		}
		return
	}

	kept.Files, kept.Attachments, kept.Variables = next.Files, next.Attachments, use
	spec, warnings, err := kept.Config(config.Spec.Labels[cluster.LabelStack], cluster.RevisionNumber(&config.Spec))
	isTooLarge := err != nil || len(warnings) > 0
	if isTooLarge || bytes.Equal(spec.Data, config.Spec.Data) {
		return
	}

	refreshed := cluster.ShallowCopy(config)
	refreshed.Spec.Data = spec.Data
	d.Put(func(tx *store.Tx) {
		tx.Write(store.PutSpec(refreshed))
		if hasOtherFiles || isAcceptance {
			detail := fmt.Sprint("files of revision ", cluster.RevisionNumber(&config.Spec))
			audit.WriteForStack(ctx, tx, sub.stack, "update", detail)
		}
	})
}

// usesVariables reports whether a change of variables could affect a revision, or would be refused for it.
func usesVariables(use *cluster.VariableUse) bool {
	count := len(use.Stored) + len(use.Local) + len(use.Unset) + len(use.EnvFiles) + len(use.Committed)
	return count > 0 || use.IsPartial
}

// A variable that chooses an image belongs to the release, so every rollback and restore takes its stored value back.
// Otherwise the next change of any variable would release the undone version again.

// vouchForImageVariables sets the [cluster.ImageVariable.IsAccepted] of a deploy, whose Variables are its own copy.
func (s *submission) vouchForImageVariables(ctx context.Context, snap *store.Snapshot) {
	unaccepted := snap.VariablesForDeploy(s.stack).Unaccepted
	s.Variables.Images = slices.Clone(s.Variables.Images)
	for i, v := range s.Variables.Images {
		_, isUnaccepted := unaccepted.Find(v.VariableID)
		s.Variables.Images[i].IsAccepted = roles.ActsAsAdmin(ctx) && !isUnaccepted
	}
}

// takeBackImageVariables stores the values that have chosen the images of the revision to which a submission returns.
func (d draft) takeBackImageVariables(ctx context.Context, sub *submission) error {
	if sub.returnsTo == nil {
		return nil
	}

	snap, number := d.State(), sub.out.RolledBackTo
	changes := snap.VariablesForDeploy(sub.stack).ListImageChanges(*sub.returnsTo)
	if len(changes) == 0 {
		return nil
	}
	if snap.Preview(sub.stack) != nil {
		sub.report(check.StoredVariables,
			"all previews share the stored value of %s, so it stays, and chooses the image of the next deploy",
			variables.ListVariableNames(changes))
		return nil
	}

	who, _ := roles.PersonFrom(ctx)
	author := ""
	if !roles.ActsAsAdmin(ctx) { // an admin has not seen this choice among the earlier values
		author = who.Name
		for i := range changes {
			changes[i].IsAccepted = false
		}
	}

	record, err := variables.WithImageVariables(d.Draft, sub.stack, changes, who.Name, author)
	if err != nil { // that must not stop a rollback
		sub.report(check.StoredVariables, "the stored value of %s cannot go back, so the next deploy uses today's: %v",
			variables.ListVariableNames(changes), err)
		return nil
	}

	if sub.isFromFiles() && sub.Variables != nil { // the client has read the files with these values
		sub.Variables.Number = record.Number
	}

	note := variables.DescribeReturnOfVariables(changes, number)
	if sub.cause.ReplacesData() {
		sub.restoreNotes = append(sub.restoreNotes, note)
	} else {
		sub.report(check.UndoneChanges, "%s", note)
	}
	return variables.Write(ctx, d.Draft, record)
}

// choosesOtherImages reports whether files that were read again name other images than their revision has. That
// happens if the revision or the client is too old to know which variables choose images.
func choosesOtherImages(reread *shoalapi.Submission, revision cluster.Revision) bool {
	return slices.ContainsFunc(reread.Services, func(s shoalapi.SubmittedService) bool {
		had, exists := revision.Services[s.Spec.Name]
		return exists && had.Labels[labelFileImage] != s.Spec.Labels[labelFileImage]
	})
}
