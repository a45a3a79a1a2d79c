package policy

import (
	"cmp"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// forPreview returns what all previews of a stack share: their own policy, or else the parent's. The fence decides on
// their hosts and ports, and their rules on egress.
func forPreview(snap *store.Snapshot, preview *cluster.Preview, hasData bool) *cluster.PolicySpec {
	p := cluster.PolicySpec{Stacks: cluster.PreviewStack(preview.Parent, "*")}
	if own, ok := store.Get[*cluster.Policy](snap, p.Stacks); ok {
		p = own.Spec
	} else if inherited := For(snap, preview.Parent); inherited != nil {
		p = *inherited
	}

	rules, usual := snap.PreviewRules(preview.Parent), "public"
	if checkEgress(&p, map[string]string{cluster.LabelEgress: usual}) != nil {
		usual = "none"
	}

	p.Hosts, p.Ports, p.Egress = nil, nil, cmp.Or(rules.Egress, usual)
	if hasData {
		p.Egress = cmp.Or(rules.DataEgress, "none")
	}
	return &p
}

// ForBuilds is [For] for a stack's builds, which see none of a preview's data.
func ForBuilds(snap *store.Snapshot, stack string) *cluster.PolicySpec {
	if preview := snap.Preview(stack); preview != nil {
		return forPreview(snap, preview, false)
	}
	return For(snap, stack)
}

// Governs reports whether a stack's tasks count against p, which need not be stored yet.
func Governs(snap *store.Snapshot, p *cluster.PolicySpec, stack string) bool {
	preview := snap.Preview(stack)
	if preview == nil {
		return p.Covers(stack)
	}

	pattern := cluster.PreviewStack(preview.Parent, "*")
	_, hasOwn := store.Get[*cluster.Policy](snap, pattern)
	return p.Stacks == pattern || !hasOwn && p.Covers(preview.Parent)
}

// isForPreviews reports whether a policy is that of a stack's previews, which may lie within another's pattern.
func isForPreviews(snap *store.Snapshot, p *cluster.PolicySpec) bool {
	parent, ok := strings.CutSuffix(p.Stacks, cluster.PreviewStack("", "*"))
	return ok && snap.PreviewRules(parent).Max > 0
}
