package store

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
)

// Preview returns the record that makes a stack a preview, or nil. s may be nil.
func (s *Snapshot) Preview(stack string) *cluster.Preview {
	if s == nil || stack == "" || s.Count(cluster.KindPreview) == 0 {
		return nil
	}

	p, _ := Get[*cluster.Preview](s, stack)
	return p
}

// PreviewOf returns the preview to which a record belongs, or nil.
func (s *Snapshot) PreviewOf(o cluster.Object) *cluster.Preview {
	_, stack := cluster.SubjectOf(o)
	return s.Preview(stack)
}

// PreviewsOf returns a stack's previews, by name.
func (s *Snapshot) PreviewsOf(parent string) []*cluster.Preview {
	return slices.Collect(ListPrefix[*cluster.Preview](s, cluster.PreviewStack(parent, "")))
}

// PreviewRules returns the rules for a stack's previews, which are zero if it may have none.
func (s *Snapshot) PreviewRules(parent string) cluster.PreviewSpec {
	if r, ok := Get[*cluster.PreviewRules](s, parent); ok {
		return r.Spec
	}
	return cluster.PreviewSpec{}
}

// ParentOr returns the parent of a stack that is a preview, and otherwise the stack.
func (s *Snapshot) ParentOr(stack string) string {
	if p := s.Preview(stack); p != nil {
		return p.Parent
	}
	return stack
}
