package overlay

import (
	"cmp"
	"slices"

	"shoal.dev/shoal/internal/network/balance"
)

// overlaySubnets returns the subnets of the overlay networks of all containers on the routing mesh, sorted. Attach
// need not write them: the Apply that makes a task a backend does.
func (set *sandboxSet) overlaySubnets() (all []balance.OverlaySubnet) {
	set.mu.Lock()
	defer set.mu.Unlock()

	for _, sb := range set.byID {
		for _, task := range sb.meshAddrs() {
			for _, ep := range sb.Endpoints {
				if !ep.net.IsOverlay() {
					continue
				}

				for _, subnet := range ep.net.Subnets() {
					if subnet.Addr().Is4() == task.Is4() {
						all = append(all, balance.OverlaySubnet{Task: task, Subnet: subnet})
					}
				}
			}
		}
	}

	slices.SortFunc(all, func(a, b balance.OverlaySubnet) int {
		return cmp.Or(a.Task.Compare(b.Task), a.Subnet.Compare(b.Subnet))
	})
	return all
}
