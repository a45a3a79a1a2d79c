package hetzner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hetznercloud/hcloud-go/v2/hcloud"

	"shoal.dev/shoal/cmd/internal/cloud"
	"shoal.dev/shoal/internal/lib/order"
)

const (
	// minDefaultMemory is the least memory, in GB, of a type that the user has not chosen.
	minDefaultMemory = 2
	// shownAlternatives limits the other locations that an error names, and also the other types.
	shownAlternatives = 3
)

// offer is a type in a location.
type offer struct {
	cloud.Offer
	architecture  hcloud.Architecture
	location      string
	isRecommended bool
}

func (o offer) isDefault() bool { return o.Arch == "amd64" && o.MemoryGB >= minDefaultMemory }

// catalog is what Hetzner sells to one swarm.
type catalog struct {
	// offers holds what is listed as available where the swarm can have servers, the best first. Hetzner may still
	// refuse any of it.
	offers   []offer
	types    map[string]cloud.Offer        // also those that are sold out
	zones    map[string]hcloud.NetworkZone // by location
	currency string

	servers []cloud.Server
	address *hcloud.FloatingIP // nil if the swarm has none to keep
}

func (p *Provider) readCatalog(ctx context.Context, pr *project) (*catalog, error) {
	if err := p.loadPricing(ctx); err != nil {
		return nil, err
	}

	locations, err := p.api.Location.All(ctx)
	if err != nil {
		return nil, err
	}

	types, err := p.api.ServerType.All(ctx)
	if err != nil {
		return nil, err
	}

	c := &catalog{currency: p.pricing.Currency, servers: pr.inventory().Live(), address: pr.address}
	c.types, c.zones = map[string]cloud.Offer{}, map[string]hcloud.NetworkZone{}
	for _, l := range locations {
		c.zones[l.Name] = l.NetworkZone
	}

	for _, t := range types {
		o := offer{architecture: t.Architecture, Offer: cloud.Offer{
			Type:     t.Name,
			Arch:     goArch(t.Architecture),
			CPUs:     t.Cores,
			MemoryGB: float64(t.Memory),
		}}
		c.types[t.Name] = o.Offer
		for _, l := range t.Locations {
			o.location, o.isRecommended, o.Monthly = l.Location.Name, l.Recommended, p.priceServer(t, l.Location.Name)
			if l.Available && !l.IsDeprecated() && c.admits(o.location) {
				c.offers = append(c.offers, o)
			}
		}
	}

	slices.SortFunc(c.offers, c.compareOffers)
	return c, nil
}

// compareOffers puts the price first, so that a recommendation never makes a swarm dearer. Hetzner routes a floating
// IP best to its home location.
func (c *catalog) compareOffers(a, b offer) int {
	isHome := func(o offer) bool { return c.address != nil && o.location == c.address.HomeLocation.Name }
	return cmp.Or(cmp.Compare(a.Monthly, b.Monthly), order.TrueFirst(isHome(a), isHome(b)),
		order.TrueFirst(a.isRecommended, b.isRecommended), cmp.Compare(a.location, b.location),
		cmp.Compare(a.Type, b.Type))
}

// admits reports whether the swarm can have a new server in a location. A floating IP cannot leave its network zone.
func (c *catalog) admits(location string) bool {
	if len(c.servers) > 0 {
		return location == c.servers[len(c.servers)-1].Zone
	}
	return c.address == nil || c.zones[location] == c.zones[c.address.HomeLocation.Name]
}

func (c *catalog) checkLocation(location string) error {
	admitted := slices.DeleteFunc(slices.Sorted(maps.Keys(c.zones)), func(l string) bool { return !c.admits(l) })
	switch _, exists := c.zones[location]; {
	case location == "" || slices.Contains(admitted, location):
		return nil
	case !exists:
		return fmt.Errorf("unknown --location %q: use one of %s", location, strings.Join(admitted, ", "))
	}
	return fmt.Errorf("the swarm's address %s cannot move to %s.\nTo keep it, set --location to one of %s.\n"+
		"For a new address, choose another name for the swarm", c.address.IP, location, strings.Join(admitted, ", "))
}

// choose returns the best offer of a type in a location. Either may be empty. It never falls back on another type.
func (c *catalog) choose(serverType, location string) (offer, error) {
	for _, o := range c.offers {
		isWanted := o.Type == serverType || (serverType == "" && o.isDefault())
		if isWanted && cmp.Or(location, o.location) == o.location {
			return o, nil
		}
	}

	alternatives := c.describeAlternatives(serverType, location)
	if _, exists := c.types[serverType]; !exists && serverType != "" {
		return offer{}, fmt.Errorf("unknown type %q.\n%s", serverType, alternatives)
	}
	return offer{}, fmt.Errorf("%s is sold out in %s.\n%s",
		cmp.Or(serverType, "every suitable type"), cmp.Or(location, "all suitable locations"), alternatives)
}

// listAlternatives returns one offer in each of some other locations, and then other types in the same location.
func (c *catalog) listAlternatives(serverType, location string) []offer {
	wanted := c.types[serverType]
	fitting := slices.DeleteFunc(slices.Clone(c.offers), func(o offer) bool {
		if len(c.servers) > 0 { // the swarm's images may not exist for another kind of CPU
			return !slices.ContainsFunc(c.servers, func(s cloud.Server) bool { return s.Arch == o.Arch })
		}
		return o.Arch != wanted.Arch && !o.isDefault()
	})
	slices.SortStableFunc(fitting, func(a, b offer) int {
		shortfall := func(o offer) float64 { return max(0, wanted.MemoryGB-o.MemoryGB) }
		return cmp.Or(order.TrueFirst(a.Type == serverType, b.Type == serverType),
			cmp.Compare(shortfall(a), shortfall(b)))
	})

	var elsewhere, here []offer
	hasLocation, hasType := map[string]bool{}, map[string]bool{serverType: true}
	for _, o := range fitting {
		switch isHere := cmp.Or(location, o.location) == o.location; {
		case isHere && !hasType[o.Type] && len(here) < shownAlternatives:
			here, hasType[o.Type] = append(here, o), true
		case !isHere && !hasLocation[o.location] && len(elsewhere) < shownAlternatives:
			elsewhere, hasLocation[o.location] = append(elsewhere, o), true
		}
	}
	return append(elsewhere, here...)
}

// describeAlternatives returns lines of flags for the command that has failed.
func (c *catalog) describeAlternatives(serverType, location string) string {
	lines := []string{"Hetzner lists these as available. Add one of them to the command:"}
	for _, o := range c.listAlternatives(serverType, location) {
		flags := "--type " + o.Type
		if len(c.servers) == 0 {
			flags = "--location " + o.location + " " + flags
		}
		lines = append(lines, fmt.Sprintf("    %-33s # %g GB, %.2f %s a month",
			flags, o.MemoryGB, o.Monthly, c.currency))
	}

	if len(lines) == 1 {
		return "Hetzner lists nothing else that suits the swarm. Try again later"
	}
	return strings.Join(lines, "\n")
}

// isSoldOut reports whether Hetzner has no room for a server. It says so at once, or when the order's action fails.
func isSoldOut(err error) bool {
	codes := []hcloud.ErrorCode{hcloud.ErrorCodeResourceUnavailable, hcloud.ErrorCodePlacementError}
	if failure, ok := errors.AsType[hcloud.ActionError](err); ok {
		return slices.Contains(codes, hcloud.ErrorCode(failure.Code))
	}
	return hcloud.IsError(err, codes...)
}

// orderError is the failure to create one server.
type orderError struct {
	name, serverType string
	cause            error
}

func (e orderError) Error() string {
	return fmt.Sprintf("creating the server %s:\n%v", e.name, e.cause)
}

func (e orderError) Unwrap() error { return e.cause }

// explainRefusal adds to the error of an order, if there is one, what the user can do about it.
func (p *Provider) explainRefusal(ctx context.Context, wanted cloud.Order, refusal error) error {
	failed, isOfServer := errors.AsType[orderError](refusal)
	if isOfServer && hcloud.IsError(refusal, hcloud.ErrorCodeResourceLimitExceeded) {
		return fmt.Errorf("%w\nAsk Hetzner for a higher limit, or delete other servers", refusal)
	}
	if !isOfServer || !isSoldOut(refusal) {
		return explainToken(refusal)
	}

	pr, err := p.read(ctx, wanted.Name)
	if err != nil {
		return errors.Join(refusal, err)
	}

	c, err := p.readCatalog(ctx, pr)
	if err != nil {
		return errors.Join(refusal, err)
	}
	return fmt.Errorf("%w\nType %s is sold out in %s, or closed to your account.\n%s",
		refusal, failed.serverType, wanted.Location, c.describeAlternatives(failed.serverType, wanted.Location))
}
