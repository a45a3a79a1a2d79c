package doors

import "slices"

// isHidden reports whether the label shoal.edge=false keeps a route from the edge, as for an internal Traefik.
func isHidden(d *Door) bool { return !d.isPort() && !d.Router.IsOnEdge && len(d.Services) > 0 }

// FindUnhidden returns the addresses that a change brings to the edge, although the stack has hidden them from it.
func FindUnhidden(before, after *Doors) (addresses []string) {
	routes := filter(before.recall().All, func(d *Door) bool { return !d.isPort() })
	hidden := filter(routes, isHidden)
	if len(hidden) == 0 {
		return nil
	}

	for _, d := range filter(after.All, func(d *Door) bool { return !d.isPort() && d.Router.IsOnEdge }) {
		servesIt := func(o *Door) bool { return o.Router.IsOnEdge && o.Address == d.Address }
		wasOnEdge := slices.ContainsFunc(routes, servesIt)
		continues := func(o *Door) bool {
			isSameRouter := !o.isRetired && o.Owner == d.Owner && o.Router.Name == d.Router.Name
			return isSameRouter || (o.Address == d.Address && !wasOnEdge)
		}
		if len(d.Services) > 0 && slices.ContainsFunc(hidden, continues) {
			addresses = append(addresses, d.Address)
		}
	}
	return addresses
}
