package control

import (
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/destructive"
)

// JoinsMesh reports whether a service has a route, or a port that is not in host mode. Its tasks then have outbound
// access, whatever their other networks are.
func JoinsMesh(spec *swarm.ServiceSpec) bool {
	var s cluster.Service
	s.Spec = *spec
	return s.WantsEdge() || s.PublishesOnMesh()
}

// HasOnlyInternalNetworks reports whether a spec has networks, and all of them are internal. planned names the internal
// networks that are about to be created.
func HasOnlyInternalNetworks(snap *store.Snapshot, spec *swarm.ServiceSpec, planned ...string) bool {
	leadsOutside := func(attachment swarm.NetworkAttachmentConfig) bool {
		n, exists := snap.NetworkByName(attachment.Target)
		if !exists {
			n, exists = store.Get[*cluster.Network](snap, attachment.Target)
		}
		if exists { // a deploy does not change the setting
			return !n.Spec.Internal
		}
		return !slices.Contains(planned, attachment.Target)
	}
	return len(spec.TaskTemplate.Networks) > 0 && !slices.ContainsFunc(spec.TaskTemplate.Networks, leadsOutside)
}

// findGainedOutboundAccess returns a loss if an update gives a service outbound access that its internal networks seem
// to deny. A deploy adds the label by itself, or has a warning of its own. old may be nil.
func findGainedOutboundAccess(snap *store.Snapshot, s, old *cluster.Service) []destructive.Change {
	wasClosed := old != nil && !JoinsMesh(&old.Spec) && HasOnlyInternalNetworks(snap, &old.Spec)
	_, isChosen := s.Spec.Labels[cluster.LabelEgress]
	if !wasClosed || isChosen || !JoinsMesh(&s.Spec) || !HasOnlyInternalNetworks(snap, &s.Spec) {
		return nil
	}

	return []destructive.Change{{
		Code: check.WiderAccess,
		Kind: shoalapi.AllowRestrictions,
		Text: fmt.Sprintf("its port or route gives %s outbound access, although all its networks are internal",
			s.Spec.Name),
		Advice: "add the label " + cluster.LabelEgress + "=none",
	}}
}
