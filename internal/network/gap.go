package network

import (
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/gap"
)

// findGap returns the planned gap through which other services wait, or the zero value. It ends as soon as a task
// listens, and does not wait for a health check, because peers may need each other to become healthy.
func (ob *overlayBuilder) findGap(s *cluster.Service) gap.Gap {
	if len(ob.running[s.ID]) > 0 || ob.listening[s.ID] {
		return gap.Gap{}
	}
	return s.Gap
}

// addFixedAddressGap lets connections wait that go to a service's fixed address, to which its names may resolve.
func (ob *overlayBuilder) addFixedAddressGap(s *cluster.Service, attachment swarm.NetworkAttachmentConfig) {
	if addr := cluster.FixedAddress(attachment); addr.IsValid() {
		ob.addTaskAddressGap(addr, ob.findGap(s))
	}
}

func (ob *overlayBuilder) addTaskAddressGap(addr netip.Addr, g gap.Gap) {
	isListed := slices.ContainsFunc(ob.overlay.TaskGaps, func(v VIP) bool { return v.Addr == addr })
	if g.IsOpen() && !isListed {
		ob.overlay.TaskGaps = append(ob.overlay.TaskGaps, VIP{Addr: addr, Gap: g, IsOfTask: true})
	}
}

// ListAddressRules returns the VIPs and the TaskGaps, which are what a container's own firewall must know.
func (o *Overlay) ListAddressRules() []VIP {
	if len(o.TaskGaps) == 0 {
		return o.VIPs
	}
	return slices.Concat(o.VIPs, o.TaskGaps)
}
