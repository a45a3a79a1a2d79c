package store

import "shoal.dev/shoal/internal/cluster"

// Variables returns what is stored for a stack, or for its previews. Without a record, the result is empty but not nil.
func (s *Snapshot) Variables(stack string, forPreviews bool) *cluster.Variables {
	if v, ok := Get[*cluster.Variables](s, cluster.VariablesKey(stack, forPreviews)); ok {
		return v
	}
	return &cluster.Variables{Stack: stack, ForPreviews: forPreviews}
}

// VariablesForDeploy returns the variables that a deploy of the stack gets. A preview inherits none of its parent's own.
func (s *Snapshot) VariablesForDeploy(stack string) *cluster.Variables {
	if p := s.Preview(stack); p != nil {
		return s.Variables(p.Parent, true)
	}
	return s.Variables(stack, false)
}
