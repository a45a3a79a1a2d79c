package store

import (
	"cmp"
	"slices"

	"shoal.dev/shoal/internal/cluster"
)

// byStack names the indexes of a stack's services, and of its revisions' configs.
const byStack = "stack"

// StackOf returns the stack that a service belongs to, or nil.
func (s *Snapshot) StackOf(service *cluster.Service) *cluster.Stack {
	stack, _ := Get[*cluster.Stack](s, service.Spec.Labels[cluster.LabelStack])
	return stack
}

// StackServices returns a stack's services, ordered by name.
func (s *Snapshot) StackServices(stack string) []*cluster.Service {
	return slices.SortedFunc(listByIndex[*cluster.Service](s, byStack, stack), func(a, b *cluster.Service) int {
		return cmp.Compare(a.Spec.Name, b.Spec.Name)
	})
}

// StackService returns the service with that full name, unless it belongs to another stack.
func (s *Snapshot) StackService(stack, name string) (*cluster.Service, bool) {
	if service, ok := s.ServiceByName(name); ok && service.Spec.Labels[cluster.LabelStack] == stack {
		return service, true
	}
	return nil, false
}

// ListOfStack returns the records of one kind that belong to a stack. It reads all records of that kind.
func ListOfStack[T cluster.Object](s *Snapshot, stack string) (found []T) {
	for o := range List[T](s) {
		if _, of := cluster.SubjectOf(o); of == stack {
			found = append(found, o)
		}
	}
	return found
}

// DeleteAll deletes records in a transaction.
func DeleteAll[T cluster.Object](tx *Tx, records []T) {
	for _, o := range records {
		tx.Write(Delete(o))
	}
}

// Revisions returns the configs that hold a stack's revisions, oldest first. A stack that is down has none.
func (s *Snapshot) Revisions(stack string) []*cluster.Config {
	if s.IsDown(stack) {
		return nil
	}

	return slices.SortedFunc(listByIndex[*cluster.Config](s, byStack, stack), func(a, b *cluster.Config) int {
		return cmp.Compare(cluster.RevisionNumber(&a.Spec), cluster.RevisionNumber(&b.Spec))
	})
}

// IsDown reports whether a stack was removed, and keeps its history for the next deploy.
func (s *Snapshot) IsDown(stack string) bool {
	record, exists := Get[*cluster.Stack](s, stack)
	return exists && record.KeptHistory != nil
}

func stackMark(o cluster.Object) string {
	if c, ok := o.(*cluster.Config); ok && (cluster.RevisionNumber(&c.Spec) == 0 || c.VersionOf != "") {
		return ""
	}

	_, stack := cluster.SubjectOf(o)
	return stack
}

// Maintenance returns the record of a stack whose routes are in maintenance, or nil.
func (s *Snapshot) Maintenance(stack string) *cluster.Maintenance {
	if m, ok := Get[*cluster.Maintenance](s, stack); ok && m.IsOn {
		return m
	}
	return nil
}

// RequiresSignIn reports whether the team's sign-in is before a service's routes, by its label or by the rules of its
// preview.
func (s *Snapshot) RequiresSignIn(service *cluster.Service) bool {
	return cluster.RequiresSignIn(service.Spec.Labels) || s.PreviewLoginOf(&service.Spec) == cluster.PreviewSignIn
}
