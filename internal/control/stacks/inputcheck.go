package stacks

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
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/text"
)

// This file finds the inputs of operators that would take effect with an admin's rights. inputaccept.go has them
// accepted or refused. See ADR 112.

// labelFileImage is the label in which Docker's deploy keeps the `image` of the Compose file.
const labelFileImage = "com.docker.stack.image"

// operatorInput is an input that no admin has accepted, and that has shaped something which requires the admin role.
type operatorInput struct {
	// version identifies the input and its content. It reveals no value.
	version string
	// origin says who has written what, effect what it has shaped, and advice how to check or replace it.
	origin, effect, advice string
	// accept makes it the admin's. It is nil if the resulting spec is all that there is to remember.
	accept func(*store.Tx, *cluster.InputAuthor)
}

func (s *submission) addInput(input operatorInput) {
	if !slices.ContainsFunc(s.inputs, func(other operatorInput) bool { return other.version == input.version }) {
		s.inputs = append(s.inputs, input)
	}
}

// findInputs adds to sub.inputs. before is the cluster state without the submission, and d has all of it.
func (d draft) findInputs(ctx context.Context, sub *submission, m handMerge, before *store.Snapshot) {
	after := d.snapshot()
	hasPlaceholders := d.m.IsFork() && sub.IsUnfinished // they would look like changes of host folders
	isRestricted := !actsAsAdmin(ctx) || after.Preview(sub.stack) != nil
	if hasPlaceholders || isRestricted || sub.cause == transition.Comparison {
		return
	}

	if sub.isFromFiles() && sub.Variables != nil {
		sub.findVariablesAndFiles(before, after)
	}

	// A service also becomes admin-only without a change of its own, when a privileged one joins its namespaces.
	hasOperators := control.HasOperators(before, sub.stack)
	for _, s := range after.StackServices(sub.stack) {
		sub.findObjects(before, after, &s.Spec)
		if hasOperators {
			sub.findKeptSettings(before, after, &s.Spec, m)
		}
	}
}

// findVariablesAndFiles adds the variables and the stored files that have shaped a change which an operator may not make.
func (s *submission) findVariablesAndFiles(before, after *store.Snapshot) {
	variables := s.listReadVariables(after)
	hasOperatorFiles := s.Variables.FilesBy != nil && !s.Variables.FilesBy.IsAdmin
	if len(variables) == 0 && !hasOperatorFiles {
		return
	}

	operator := roles.Person{Name: "an operator", Grants: []cluster.Grant{cluster.OperatorOf(s.stack)}}
	for _, change := range listStackChanges(before, after) {
		err := operator.CheckChange(after, change)
		if err == nil {
			continue
		}

		effect := describeRefusedChange(change, err)
		if hasOperatorFiles {
			s.addFiles(effect)
		}
		for _, v := range variables {
			if s.hasShaped(v.VariableID, change) {
				s.addVariable(after, v, effect)
			}
		}
	}
}

// listReadVariables returns the unaccepted variables that the submission's client may have read.
func (s *submission) listReadVariables(snap *store.Snapshot) cluster.Unaccepted {
	record := snap.Variables(s.stack, false)
	unaccepted := slices.Clone(listUnaccepted(snap, record))
	if s.Shaping != nil {
		return unaccepted
	}

	var used []cluster.VariableID
	for _, v := range record.Variables {
		if hasRead(*s.Variables, v.VariableID) {
			used = append(used, v.VariableID)
		}
	}
	used = record.WithSources(used) // an admin's value may refer to an operator's

	// A client does not list every variable that it has found missing, so each removal counts.
	return slices.DeleteFunc(unaccepted,
		func(v cluster.UnacceptedVariable) bool { return !v.IsRemoved && !slices.Contains(used, v.VariableID) })
}

// hasShaped reports whether a variable that the client has read has had a part in a change. Only the client reads the
// files, and it is the admin's, so its word counts. One that does not say leaves every change in doubt.
func (s *submission) hasShaped(id cluster.VariableID, change store.Event) bool {
	if s.Shaping == nil {
		return true
	}

	name, _ := cluster.SubjectOf(cmp.Or(change.New, change.Old))
	return slices.ContainsFunc(s.Shaping.Variables, func(v shoalapi.ShapingVariable) bool {
		shapesIt := v.ShapesObjects
		if change.Kind == cluster.KindService {
			shapesIt = slices.Contains(v.Services, name)
		}
		return v.VariableID == id && (shapesIt || v.ShapesAll)
	})
}

// describeRefusedChange says why a change requires the admin role. The refusal of an operator names only a service's
// first privilege, and that of its old spec, which is not what an admin must judge.
func describeRefusedChange(change store.Event, refusal error) string {
	if s, isService := change.New.(*cluster.Service); isService && len(roles.ListPrivileges(&s.Spec)) > 0 {
		return describePrivileges(&s.Spec)
	}
	return refusal.Error()
}

func describePrivileges(spec *swarm.ServiceSpec) string {
	return fmt.Sprintf("service %s has %s", spec.Name, text.List(roles.ListPrivileges(spec)))
}

// describeAdminOnly says why operators may not change a service.
func describeAdminOnly(snap *store.Snapshot, spec *swarm.ServiceSpec) string {
	if len(roles.ListPrivileges(spec)) > 0 {
		return describePrivileges(spec)
	}
	return fmt.Sprintf("service %s needs an admin: %s", spec.Name, roles.CheckConfined(snap, spec))
}

func (s *submission) addVariable(snap *store.Snapshot, v cluster.UnacceptedVariable, effect string) {
	flags := "-p " + s.stack
	if v.File != cluster.DotEnv {
		flags += fmt.Sprintf(" --for %q", v.File)
	}

	verb := "stored"
	advice := fmt.Sprintf("to see its value, run 'shoal env get %s %s'; to make it yours, run "+
		"'shoal env set --no-deploy %[1]s %[2]s=VALUE'", flags, v.Name)
	if v.IsRemoved {
		verb = "removed"
		advice = fmt.Sprintf("to agree, repeat that with 'shoal env rm --no-deploy %s %s'", flags, v.Name)
	}

	stored, _ := snap.Variables(s.stack, false).Find(v.VariableID)
	s.addInput(operatorInput{
		version: fmt.Sprintf("variable %q %q %d", v.File, v.Name, stored.ChangedIn),
		origin:  fmt.Sprintf("%s has %s variable %s", cmp.Or(v.By, "an unknown user"), verb, v.VariableID),
		effect:  effect,
		advice:  advice,
		accept: func(tx *store.Tx, _ *cluster.InputAuthor) {
			record := withAuthors(tx.Snapshot, tx.Variables(s.stack, false))
			record.Unaccepted = record.Unaccepted.Without(v.VariableID)
			tx.Write(store.PutSpec(record))
		},
	})
}

func (s *submission) addFiles(effect string) {
	use := s.Variables
	content, _ := store.Marshal([]any{s.Files, s.Attachments, use.Committed, use.Profiles}) // it is plain data

	s.addInput(operatorInput{
		version: fmt.Sprintf("files %x", sha256.Sum256(content)),
		origin: fmt.Sprintf("%s has deployed the files of revision %d",
			cmp.Or(use.FilesBy.Name, "an unknown user"), s.BasedOn),
		effect: effect,
		advice: "to replace them, deploy the stack from a folder that you have checked",
		accept: func(_ *store.Tx, admin *cluster.InputAuthor) { s.Variables.FilesBy = admin },
	})
}

// findObjects adds the secrets, configs and images of operators that an admin-only service gets.
func (s *submission) findObjects(before, after *store.Snapshot, spec *swarm.ServiceSpec) {
	for _, o := range control.FindOperatorObjects(before, after, spec) {
		kind, id := o.Record.Kind(), o.Record.Key()
		version := fmt.Sprint(kind, " ", id)
		if _, existed := findObject(before, kind, id); !existed {
			if s.cause.ReplacesData() {
				continue // the service had it when the backup was made
			}

			// It is a generated secret from before `stack rm`, which gets another ID in each attempt.
			version = fmt.Sprint(kind, " ", o.Name, " ", before.Variables(s.stack, false).Version.Index)
		}

		advice := fmt.Sprintf("to make it yours, give it your own content with 'shoal %s rotate %s FILE'", kind, o.Name)
		if kind == cluster.KindImage {
			advice = "to make it yours, build or push it yourself"
		}

		s.addInput(operatorInput{
			version: version,
			origin:  o.String(),
			effect:  describeAdminOnly(after, spec),
			advice:  advice,
			accept: func(tx *store.Tx, admin *cluster.InputAuthor) {
				if record, exists := findObject(tx.Snapshot, kind, id); exists {
					control.SetInputAuthor(tx, record, admin)
				}
			},
		})
	}
}

func findObject(snap *store.Snapshot, kind cluster.Kind, id string) (cluster.Object, bool) {
	switch kind {
	case cluster.KindSecret:
		return store.Get[*cluster.Secret](snap, id)
	case cluster.KindConfig:
		return store.Get[*cluster.Config](snap, id)
	}
	return store.Get[*cluster.Image](snap, id)
}

// findKeptSettings adds what a service that becomes admin-only keeps from the time when operators could change it:
// changes by hand, and an image that the client has taken from the service.
func (s *submission) findKeptSettings(before, after *store.Snapshot, spec *swarm.ServiceSpec, m handMerge) {
	old, existed := findInStack(before, s.stack, spec.Name)
	if !existed || roles.CheckConfined(after, spec) == nil || roles.CheckConfined(before, &old.Spec) != nil {
		return
	}

	input := operatorInput{
		version: fmt.Sprintf("service %s %d", old.ID, old.Version.Index),
		effect:  describeAdminOnly(after, spec),
	}

	own, merged := m.own[spec.Name], m.merged[spec.Name]
	merged.Mode, merged.TaskTemplate.ForceUpdate = own.Mode, own.TaskTemplate.ForceUpdate // operators may scale any service
	switch {
	case !control.SameSpec(own, merged):
		input.origin = "an operator may have made the changes by hand that " + spec.Name + " keeps"
		input.advice = fmt.Sprintf("'shoal status %s' lists them, and a deploy from a folder undoes them", s.stack)
	case s.isFromFiles() && keepsOtherImage(before, &old.Spec, spec):
		input.origin = fmt.Sprintf("an operator may have chosen the image %s, which %s keeps in place of %s",
			cluster.ImageOf(spec), spec.Name, spec.Labels[labelFileImage])
		input.advice = "to get the image of the Compose file, deploy with --pull"
	default:
		return
	}
	s.addInput(input)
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
