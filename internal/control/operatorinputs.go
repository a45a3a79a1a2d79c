package control

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

// This file has who wrote a secret, a config or an image, and finds those that an operator has chosen for an admin-only
// service. See docs/internals/design/authorization.md.

// NewInputAuthor returns the author of what the person in ctx writes.
func NewInputAuthor(ctx context.Context) *cluster.InputAuthor {
	who, isFenced := fencedPerson(ctx)
	return &cluster.InputAuthor{Name: who.Name, IsAdmin: !isFenced}
}

// HasOperators reports whether an account can deploy the stack without being an admin. If none can, an input from before
// 0.6.0 counts as an admin's, so that the upgrade asks nothing of a swarm without a team.
func HasOperators(snap *store.Snapshot, stack string) bool {
	for a := range store.List[*cluster.Account](snap) {
		who := roles.Person{Grants: a.Grants, Records: func() *store.Snapshot { return snap }}
		if who.May(roles.Deploy, stack) && !who.May(roles.Administer, "") {
			return true
		}
	}
	return false
}

// operatorObject is a version of a secret or config, or an image, that no admin has written or accepted.
type operatorObject struct {
	record cluster.Object
	// name is the name by which the service refers to it.
	name string
}

// String returns who has written the object.
func (o operatorObject) String() string {
	verb, by := "written", cmp.Or(*writtenBy(o.record), &cluster.InputAuthor{}).Name
	if img, isImage := o.record.(*cluster.Image); isImage {
		if img.BuiltWith != nil {
			return fmt.Sprintf("image %s was built with operators' inputs (%s)", o.name, img.BuiltWith.Names)
		}
		verb = "built or pushed"
	}

	if by == "" {
		return fmt.Sprintf("an operator may have %s %s %s", verb, o.record.Kind(), o.name)
	}
	return fmt.Sprintf("%s has %s %s %s", by, verb, o.record.Kind(), o.name)
}

// findOperatorObjects returns the objects of operators that a change gives to an admin-only service. before and after
// are the cluster state around the change, and spec is the service's after it.
func findOperatorObjects(before, after *store.Snapshot, spec *swarm.ServiceSpec) (found []operatorObject) {
	for name, record := range listUsedObjects(after, &spec.TaskTemplate) {
		if isOperators(after, record) {
			found = append(found, operatorObject{record, name})
		}
	}
	if len(found) == 0 || roles.CheckConfined(after, spec) == nil {
		return nil
	}

	accepted := listAcceptedIDs(before, spec)
	return slices.DeleteFunc(found, func(o operatorObject) bool { return accepted[o.record.Key()] })
}

// FindObject returns a secret, a config or an image.
func FindObject(snap *store.Snapshot, kind cluster.Kind, id string) (cluster.Object, bool) {
	switch kind {
	case cluster.KindSecret:
		return store.Get[*cluster.Secret](snap, id)
	case cluster.KindConfig:
		return store.Get[*cluster.Config](snap, id)
	}
	return store.Get[*cluster.Image](snap, id)
}

// listUsedObjects yields the secrets, the configs and the swarm's images of a template, with the names that it uses.
func listUsedObjects(snap *store.Snapshot, t *swarm.TaskSpec) iter.Seq2[string, cluster.Object] {
	return func(yield func(string, cluster.Object) bool) {
		c := cmp.Or(t.ContainerSpec, &swarm.ContainerSpec{})
		for _, r := range c.Secrets {
			if s, ok := store.Get[*cluster.Secret](snap, r.SecretID); ok && !yield(r.SecretName, s) {
				return
			}
		}
		for _, r := range c.Configs {
			if cfg, ok := store.Get[*cluster.Config](snap, r.ConfigID); ok && !yield(r.ConfigName, cfg) {
				return
			}
		}

		for ref := range cluster.ImageRefs(t) {
			name, _, _ := strings.Cut(ref, "@")
			if img, ok := snap.ImageByRef(ref); ok && !yield(name, img) {
				return
			}
		}
	}
}

// VouchesFor reports whether what the service with the spec old contains needs no acceptance in the admin-only spec.
// A service without privileges can become admin-only without a deploy, as when a policy withdraws its host path. An
// operator has then chosen its content, which may stay, but must not gain a privilege.
func VouchesFor(snap *store.Snapshot, old, spec *swarm.ServiceSpec) bool {
	gainsPrivileges := len(roles.ListPrivileges(old)) == 0 && len(roles.ListPrivileges(spec)) > 0
	return !gainsPrivileges && roles.CheckConfined(snap, old) != nil
}

// listAcceptedIDs returns the IDs of the objects that a service of spec's stack has had while it was admin-only, now or
// in a revision. Only an admin can have put them there, so that also settles objects from before 0.6.0.
func listAcceptedIDs(snap *store.Snapshot, spec *swarm.ServiceSpec) map[string]bool {
	ids := map[string]bool{}
	add := func(t *swarm.TaskSpec) {
		for _, record := range listUsedObjects(snap, t) {
			ids[record.Key()] = true
		}
	}

	stack := spec.Labels[cluster.LabelStack]
	services := snap.StackServices(stack)
	if s, exists := snap.ServiceByName(spec.Name); exists && stack == "" {
		services = []*cluster.Service{s}
	}
	for _, s := range services {
		if VouchesFor(snap, &s.Spec, spec) {
			add(&s.Spec.TaskTemplate)
		}
	}

	for _, config := range snap.Revisions(stack) {
		if config.WrittenBy != nil && !config.WrittenBy.IsAdmin {
			continue // an operator can write a spec with a granted host path, and leave out the grant's label
		}

		revision, _ := cluster.ParseRevision(&config.Spec) // other data has no services
		for _, kept := range revision.Services {
			if len(roles.ListPrivileges(&kept)) > 0 {
				add(&kept.TaskTemplate)
			}
		}
	}
	return ids
}

// writtenBy returns the field with the author of a secret, a config or an image.
func writtenBy(record cluster.Object) **cluster.InputAuthor {
	switch record := record.(type) {
	case *cluster.Secret:
		return &record.WrittenBy
	case *cluster.Config:
		return &record.WrittenBy
	}
	return &record.(*cluster.Image).WrittenBy
}

// SetInputAuthor gives a secret, a config or an image of tx another author.
func SetInputAuthor(tx *store.Tx, record cluster.Object, author *cluster.InputAuthor) {
	record = record.Clone()
	*writtenBy(record) = author
	if img, isImage := record.(*cluster.Image); isImage {
		img.BuiltWith = nil
	}
	tx.Write(store.PutSpec(record))
}

// acceptRepeated makes a copy of a secret or config an admin's, if the person in ctx is one and has sent its content
// again. It reports whether that has changed the copy.
func acceptRepeated(ctx context.Context, snap *store.Snapshot, record cluster.Object) bool {
	if !isOperators(snap, record) {
		return false
	}

	author := NewInputAuthor(ctx)
	if !author.IsAdmin {
		return false
	}

	*writtenBy(record) = author
	return true
}

// isOperators reports whether a secret, a config or an image may be an operator's choice.
func isOperators(snap *store.Snapshot, record cluster.Object) bool {
	if author := *writtenBy(record); author != nil {
		return !author.IsAdmin
	}

	_, stack := cluster.SubjectOf(record)
	return stack != "" && HasOperators(snap, stack) // operators write nothing outside stacks
}

// mergeAuthors returns the author of an image that is registered again. An admin who does that has its content. An
// operator leaves it an admin's, unless the operator chooses it for a tag.
func mergeAuthors(old, found *cluster.Image) (*cluster.InputAuthor, *cluster.BuildInputs) {
	addsTag := slices.ContainsFunc(found.Names, func(name string) bool {
		return hasTag(name) && !slices.Contains(old.Names, name)
	})
	if found.WrittenBy != nil && (found.WrittenBy.IsAdmin || addsTag) {
		return found.WrittenBy, found.BuiltWith
	}
	return old.WrittenBy, old.BuiltWith
}

// warnOfOperatorObjects tells an admin who has created or updated a single service what it has from operators. Docker's
// commands have no way to accept that, and here the admin has named the object or the privilege.
func warnOfOperatorObjects(before, after *store.Snapshot, id string) (warnings []string) {
	s, exists := store.Get[*cluster.Service](after, id)
	if !exists {
		return nil
	}

	for _, o := range findOperatorObjects(before, after, &s.Spec) {
		warnings = append(warnings, fmt.Sprintf("%s, which admin-only service %s now uses: check it", o, s.Spec.Name))
	}
	return warnings
}
