// Package visible decides what a person can read, through the API and in the console.
//
// A [View] answers two questions. Which records exist for the person: those of their stacks, shared networks, secrets
// and configs, and the nodes. And which fields of a response they get: an operator has whole specs, since a client
// sends them back, and a viewer only what cannot hold a password.
//
// Package control asks before it matches a name, a prefix or a filter, so a hidden record is as if absent. Responses
// are copied by an allow list, so a new field is hidden until it is listed. An admin's pass untouched.
//
//	visible.go  which records exist
//	fields.go   the allow list
//	records.go  responses that describe one record
//	reports.go  responses about the host, the edge, volumes, alerts and events
//	history.go  logs and metrics
package visible

import (
	"context"
	"iter"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

// View is what one person can read. The zero value sees no stack.
type View struct {
	person  roles.Person
	isWhole bool
}

// To returns the view of the person in ctx. Without one the swarm itself asks, and sees everything.
func To(ctx context.Context) View {
	if p, ok := roles.PersonFrom(ctx); ok {
		return For(p)
	}
	return Whole()
}

// Whole returns the view that hides nothing.
func Whole() View { return View{isWhole: true} }

// For returns a person's view.
func For(p roles.Person) View { return View{person: p, isWhole: p.May(roles.Administer, "")} }

// IsWhole reports whether nothing is hidden, not even what belongs to a host.
func (v View) IsWhole() bool { return v.isWhole }

// SeesStack reports whether the stack exists for the person. "" stands for what belongs to none.
func (v View) SeesStack(stack string) bool { return v.isWhole || v.person.May(roles.See, stack) }

// SeesValues reports whether the person may read the stack's variables, arguments, labels and configs.
func (v View) SeesValues(stack string) bool { return v.isWhole || v.person.May(roles.SeeValues, stack) }

// Sees reports whether the record exists for the person.
func (v View) Sees(snap *store.Snapshot, o cluster.Object) bool {
	if v.isWhole {
		return true
	}

	return v.SeesStack(StackOf(snap, o)) || v.hasRole() && IsCommon(o)
}

func (v View) hasRole() bool { return len(v.person.Grants) > 0 }

// IsCommon reports whether a record exists for everybody with a role: a node, or a shared network, secret or config.
func IsCommon(o cluster.Object) bool {
	switch o := o.(type) {
	case *cluster.Node:
		return true
	case *cluster.Network:
		return roles.IsShared(o.Spec.Labels)
	case *cluster.Secret:
		return roles.IsShared(o.Spec.Labels)
	case *cluster.Config:
		return roles.IsShared(o.Spec.Labels)
	}
	return false
}

// StackOf returns a record's stack, or "". A task is in that of its service, which may have moved since it began.
func StackOf(snap *store.Snapshot, o cluster.Object) string {
	t, isTask := o.(*cluster.Task)
	if !isTask {
		_, stack := cluster.SubjectOf(o)
		return stack
	}

	if s, ok := store.Get[*cluster.Service](snap, t.ServiceID); ok {
		return s.Spec.Labels[cluster.LabelStack]
	}
	return t.Labels[cluster.LabelStack]
}

// List returns the records of a kind that exist for the person, ordered by ID.
func List[T cluster.Object](v View, snap *store.Snapshot) iter.Seq[T] {
	if v.isWhole {
		return store.List[T](snap)
	}

	return func(yield func(T) bool) {
		for o := range store.List[T](snap) {
			if v.Sees(snap, o) && !yield(o) {
				return
			}
		}
	}
}

// Get returns the record with the ID, if it exists for the person.
func Get[T cluster.Object](v View, snap *store.Snapshot, id string) (o T, ok bool) {
	if found, ok := store.Get[T](snap, id); ok && v.Sees(snap, found) {
		return found, true
	}
	return o, false
}

// Message returns what the person gets of a text on the state of a service in the stack. For a viewer it ends where it
// would quote a step's command.
func (v View) Message(stack, text string) string {
	if v.SeesValues(stack) {
		return text
	}
	return cluster.HideHookCommand(text)
}

// Hidden stands in a message for the name of a record that does not exist for its reader.
const Hidden = "(another stack's)"

// ServiceName returns the name for a message: [Hidden] if it is that of a service which the person does not see.
func (v View) ServiceName(snap *store.Snapshot, name string) string {
	if s, ok := snap.ServiceByName(name); ok && !v.Sees(snap, s) {
		return Hidden
	}
	return name
}

// ServiceNames returns the names that [View.ServiceName] leaves, followed by one [Hidden] for all others.
func (v View) ServiceNames(snap *store.Snapshot, names []string) []string {
	if v.isWhole {
		return names
	}

	shown := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return v.ServiceName(snap, name) != name })
	if len(shown) < len(names) {
		return append(shown, Hidden)
	}
	return shown
}
