package destructive

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/exposure"
	"shoal.dev/shoal/internal/lib/strlist"
)

// Package exposure refuses the removal of an access check. This file reports the changes that keep a check, but admit
// more clients.

// DescribeWidenings returns a finding for each check that admits more than before. describe returns what the user
// may learn of a service, and whether it belongs to another stack that is protected.
func DescribeWidenings(
	widenings []exposure.Widening,
	describe func(service string) (isHidden, isProtectedNeighbor bool),
) (found []Change) {
	var order []Change
	addresses := map[Change][]string{}
	for _, w := range widenings {
		isHidden, isProtected := describe(w.Service)
		change := Change{Code: chooseCode(check.WiderAccess, isProtected), Kind: shoalapi.AllowRestrictions}
		change.Text = "visitors whom the " + w.Check + " keeps out could reach "
		change.Advice = "keep the " + w.Check + " as it is"
		switch {
		case isHidden:
			w.Address = HiddenService
		case w.Part == cluster.PartEgress:
			change.Text = "the egress list would allow more connections of "
		case w.Part != cluster.PartRoutes:
			change.Text = "clients whom the " + w.Check + " keeps out could reach " + w.Service + " on port "
		case isProtected:
			w.Address += " of a protected stack"
		}

		if addresses[change] == nil {
			order = append(order, change)
		}
		addresses[change] = append(addresses[change], w.Address)
	}

	for _, change := range order {
		found = appendForNames(found, strlist.AddSorted(addresses[change]), change)
	}
	return found
}

// findUnhidden finds the routes that the label shoal.edge=false has kept from the edge, as for an internal Traefik.
func findUnhidden(before, after *inventory) (found []Change) {
	for _, s := range after.services {
		old := before.find(s.name)
		if old == nil || old.spec.Labels[labels.Edge] == "" || labels.WantEdge(old.spec.Labels) {
			continue
		}

		var addresses []string
		for _, r := range s.routes {
			addresses = append(addresses, r.Address)
		}
		found = appendForNames(found, strlist.AddSorted(addresses), Change{
			Code:   check.WiderAccess,
			Kind:   shoalapi.AllowRestrictions,
			Text:   "without the label shoal.edge=false, the edge's visitors could reach ",
			Advice: "keep that label",
		})
	}
	return found
}

// FindReopened returns a finding for the ports and routes of deployed that the live specs lack, and the next ones have.
// deployed holds the revision's specs of the services that were restricted manually.
func FindReopened(deployed, live, next map[string]swarm.ServiceSpec) []Change {
	if len(deployed) == 0 {
		return nil
	}

	had, has := listAddresses(live), listAddresses(next)
	reopened := slices.DeleteFunc(sortedKeys(listAddresses(deployed)), func(address string) bool {
		return had[address] || !has[address]
	})
	return appendForNames(nil, reopened, Change{
		Code:   check.WiderAccess,
		Kind:   shoalapi.AllowRestrictions,
		Text:   "what was closed by hand would open again, and clients could reach ",
		Advice: "remove that port or route from the Compose file",
	})
}

// listAddresses returns the set of the routes and published ports of some specs.
func listAddresses(specs map[string]swarm.ServiceSpec) map[string]bool {
	addresses := map[string]bool{}
	for _, spec := range specs {
		for _, r := range exposure.ListRoutes(spec) {
			addresses[r.Address] = true
		}
		for _, p := range cluster.PortsOf(&spec) {
			addresses[exposure.FormatPort(spec.Name, p)] = true
		}
	}
	return addresses
}
