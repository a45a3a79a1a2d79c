package stack

import (
	"slices"

	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/previewpolicy"
	"shoal.dev/shoal/internal/control/stack/previews"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/text"
)

// derivePreview replaces the services of a submission with what they become in a preview, if the stack is one.
func (d draft) derivePreview(sub *submission) {
	snap := d.State()
	p := snap.Preview(sub.stack)
	if p == nil || sub.cause == transition.Comparison {
		return
	}

	derived, lost := previewpolicy.Preview(snap, p, sub.listSpecs(), sub.Keep...)
	if obstacle := previewpolicy.AddSleep(snap, p, derived); obstacle != "" && p.Domain != "" {
		sub.report(check.PreviewSetting, "this preview does not sleep: %s", obstacle)
	}
	for i, spec := range derived {
		sub.Services[i].Spec = spec
		if settings := lost[spec.Name]; len(settings) > 0 {
			sub.report(check.PreviewSetting,
				"in a preview, service %s runs without its %s", spec.Name, text.List(settings))
		}
	}

	if !p.IsDerived {
		p = cluster.ShallowCopy(p)
		p.Unscrubbed = previews.ListUnscrubbed(snap, p)
		p.IsDerived = true
		d.Apply(store.PutSpec(p))
	}
}

// keepExternalNetworksInternal makes a preview's copy of an external network internal if production's is. The files do
// not have that setting, and a previewer cannot see the network.
func (s *submission) keepExternalNetworksInternal(snap *store.Snapshot) {
	p := snap.Preview(s.stack)
	if p == nil {
		return
	}

	originals := map[string]string{} // by the name of the copy
	for _, parent := range snap.StackServices(p.Parent) {
		for _, attachment := range parent.Spec.TaskTemplate.Networks {
			n, exists := snap.NetworkByName(attachment.Target)
			if !exists {
				n, exists = store.Get[*cluster.Network](snap, attachment.Target)
			}
			if exists && n.Spec.Internal && n.Spec.Labels[cluster.LabelStack] != p.Parent {
				originals[p.OwnName(n.Spec.Name)] = n.Spec.Name
			}
		}
	}

	s.Networks = slices.Clone(s.Networks)
	for i, planned := range s.Networks {
		switch n, exists := snap.NetworkByName(planned.Name); {
		case originals[planned.Name] == "":
			if original := guessInternalOriginal(snap, p, planned); original != "" && (!exists || n.Spec.Internal) {
				s.Networks[i].Internal = true
				s.report(check.PreviewSetting,
					"network %s is internal, like the swarm's %s: if it is no copy of that, give it another name",
					planned.Name, original)
			}
		case !exists || n.Spec.Internal:
			s.Networks[i].Internal = true
		default:
			s.report(check.PreviewSetting,
				"network %s gives outbound access, unlike production's %s: remove the preview, and deploy it again",
				planned.Name, originals[planned.Name])
		}
	}
}

// guessInternalOriginal returns the name of an internal network of which a preview's network seems to be the copy, or
// "". While production is down, or before it uses the network, only the name shows that.
func guessInternalOriginal(snap *store.Snapshot, p *cluster.Preview, planned network.CreateRequest) (name string) {
	for n := range store.List[*cluster.Network](snap) {
		switch stack := n.Spec.Labels[cluster.LabelStack]; {
		case planned.Internal || stack == p.ID || p.OwnName(n.Spec.Name) != planned.Name:
		case stack == p.Parent:
			return ""
		case n.Spec.Internal:
			name = n.Spec.Name
		}
	}
	return name
}
