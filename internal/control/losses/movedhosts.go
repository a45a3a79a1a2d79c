package losses

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/check"
	"shoal.dev/shoal/internal/control/doors"
)

// FormerNeighbor is what another stack has lost.
type FormerNeighbor struct {
	Services []cluster.FormerService
	// IsHidden means that the user may not learn the services' names.
	IsInMaintenance, IsHidden bool
}

func (n FormerNeighbor) describe(service string) string {
	if n.IsHidden {
		return hiddenService
	}
	return service
}

// findMovedHosts returns what opens when a host name comes from another stack: its maintenance stays behind, and so do
// the checks of a route that it has given up. [compareNeighborsDoors] has the checks of the routes that it still has.
func findMovedHosts(before, after *Inventory) (found []Loss) {
	isInMaintenance := func(n Neighbor) bool { return n.IsInMaintenance }
	if len(after.formerNeighbors) == 0 && !slices.ContainsFunc(after.rawNeighbors, isInMaintenance) {
		return nil
	}

	routes := doors.ListNewRoutes(before.doors, after.doors)
	if len(routes) == 0 {
		return nil
	}

	neighbors, specs := map[string]Neighbor{}, map[string]swarm.ServiceSpec{}
	for _, n := range after.rawNeighbors {
		neighbors[n.Spec.Name], specs[n.Spec.Name] = n, *n.Spec
	}

	var unserved []*doors.Door
	left, live := map[string][]string{}, doors.ListOnHosts(specs, routes) // addresses by the service in maintenance
	for _, d := range routes {
		if n, isServed := neighbors[live.FindOwner(d)]; !isServed {
			unserved = append(unserved, d)
		} else if n.IsInMaintenance {
			left[n.describe()] = append(left[n.describe()], d.Address)
		}
	}

	// Only the stack that has had an address last says anything about it.
	for _, n := range after.formerNeighbors {
		lost := doors.ListLost(n.Services, unserved)
		openings := doors.FindTakenOver(lost, after.doors, unserved)
		found = append(found, describeOpenings(openings, func(o doors.Opening) (Loss, string) {
			guard := strings.ReplaceAll(o.Check.String(), "%", "%%")
			return Loss{
				Text:   "visitors whom the " + guard + " of " + n.describe(o.Closed.Owner) + " kept out could reach %s",
				Advice: "give " + o.Door.Owner + " the same restriction",
			}, o.Door.Address
		})...)

		unserved = slices.DeleteFunc(unserved, func(d *doors.Door) bool {
			owner := lost.FindOwner(d)
			if owner != "" && n.IsInMaintenance {
				left[n.describe(owner)] = append(left[n.describe(owner)], d.Address)
			}
			return owner != ""
		})
	}

	if after.isInMaintenance {
		return found
	}

	for _, name := range sortedKeys(left) {
		found = appendForNames(found, sortedSet(left[name]), Loss{
			Code:   check.LeftMaintenance,
			Kind:   shoalapi.AllowRestrictions,
			Text:   "the maintenance of " + name + " does not apply to this stack, so visitors could reach ",
			Advice: "deploy the route when the maintenance is over",
		})
	}
	return found
}

// findMovedPorts returns what opens when a published port comes from another stack, and its checks stay behind.
func findMovedPorts(before, after *Inventory) (found []Loss) {
	had := before.doors.ListAddresses()
	ports := slices.DeleteFunc(slices.Clone(after.doors.All), func(d *doors.Door) bool {
		return d.Port == nil || d.Port.PublishedPort == 0 || had[d.Address]
	})

	// Only the stack that has had a port last says anything about it. That may be this one.
	ports = doors.OmitLostPorts(ports, before.former)
	for _, n := range after.formerNeighbors {
		openings := after.doors.FindTakenPorts(ports, n.Services)
		found = append(found, describeOpenings(openings, func(o doors.Opening) (Loss, string) {
			former := n.describe(o.Closed.Owner)
			return Loss{
				Text:   "clients whom " + former + " kept out could reach " + o.Door.Owner + " on port %s",
				Advice: "give the port the same bind address and IP allowlist",
			}, fmt.Sprint(o.Door.PortNumber())
		})...)
		ports = doors.OmitLostPorts(ports, n.Services)
	}
	return found
}
