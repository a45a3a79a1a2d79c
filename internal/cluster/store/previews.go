package store

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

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

// PreviewLogin returns the login of a preview, for those of its services that are not public.
func (s *Snapshot) PreviewLogin(p *cluster.Preview) cluster.PreviewLogin {
	switch rules := s.PreviewRules(p.Parent); {
	case len(rules.Logins) > 0:
		return cluster.PreviewAccounts
	case rules.RequiresSignIn(), rules.SignIn == nil && s.Console() != nil:
		return cluster.PreviewSignIn
	}
	return cluster.PreviewPassword
}

// PublicServices returns the short names of the services that need no login in a preview. One with data has none.
func (s *Snapshot) PublicServices(p *cluster.Preview) []string {
	if p.HasData() {
		return nil
	}
	return s.PreviewRules(p.Parent).Public
}

// PreviewLoginOf returns the login that a service has because it is in a preview.
func (s *Snapshot) PreviewLoginOf(spec *swarm.ServiceSpec) cluster.PreviewLogin {
	p := s.Preview(spec.Labels[cluster.LabelStack])
	if p == nil || slices.Contains(s.PublicServices(p), p.ShortName(spec.Name)) {
		return cluster.NoPreviewLogin
	}
	return s.PreviewLogin(p)
}

// ParentOr returns the parent of a stack that is a preview, and otherwise the stack.
func (s *Snapshot) ParentOr(stack string) string {
	if p := s.Preview(stack); p != nil {
		return p.Parent
	}
	return stack
}
