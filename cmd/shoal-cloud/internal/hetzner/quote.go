package hetzner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/hetznercloud/hcloud-go/v2/hcloud"

	"shoal.dev/shoal/cmd/internal/cloud"
)

const (
	// minDefaultMemory is the least memory, in GB, of a type that the user has not chosen.
	minDefaultMemory  = 2
	shownAlternatives = 4
)

// offer is a type that can be ordered in a location now.
type offer struct {
	cloud.Offer
	location string
}

func (p *Provider) loadPricing(ctx context.Context) error {
	if p.pricing != nil {
		return nil
	}

	pricing, _, err := p.api.Pricing.Get(ctx)
	if err == nil {
		p.pricing = &pricing
	}
	return err
}

// parsePrice returns 0, which means unknown, for what is not a number.
func parsePrice(gross string) float64 {
	price, _ := strconv.ParseFloat(gross, 64)
	return price
}

// priceServer includes the server's IPv4 address, which is billed apart.
func (p *Provider) priceServer(t *hcloud.ServerType, location string) (monthly float64) {
	for _, price := range t.Pricings {
		if price.Location.Name == location {
			monthly += parsePrice(price.Monthly.Gross)
		}
	}

	for _, kind := range p.pricing.PrimaryIPs {
		for _, price := range kind.Pricings {
			if kind.Type == "ipv4" && price.Location == location {
				monthly += parsePrice(price.Monthly.Gross)
			}
		}
	}
	return monthly
}

func (p *Provider) priceAddress(location string) float64 {
	for _, kind := range p.pricing.FloatingIPs {
		for _, price := range kind.Pricings {
			if kind.Type == hcloud.FloatingIPTypeIPv4 && price.Location.Name == location {
				return parsePrice(price.Monthly.Gross)
			}
		}
	}
	return 0
}

// listOffers returns what can be ordered now, the cheapest first.
func (p *Provider) listOffers(ctx context.Context) (offers []offer, err error) {
	if err := p.loadPricing(ctx); err != nil {
		return nil, err
	}

	types, err := p.api.ServerType.All(ctx)
	if err != nil {
		return nil, err
	}

	for _, t := range types {
		for _, l := range t.Locations {
			if !l.Available || l.IsDeprecated() {
				continue
			}

			offers = append(offers, offer{location: l.Location.Name, Offer: cloud.Offer{
				Type:     t.Name,
				Arch:     goArch(t.Architecture),
				CPUs:     t.Cores,
				MemoryGB: float64(t.Memory),
				Monthly:  p.priceServer(t, l.Location.Name),
			}})
		}
	}

	slices.SortFunc(offers, func(a, b offer) int {
		return cmp.Or(cmp.Compare(a.Monthly, b.Monthly),
			cmp.Compare(a.location, b.location), cmp.Compare(a.Type, b.Type))
	})
	return offers, nil
}

// Quote implements [cloud.Provider].
func (p *Provider) Quote(ctx context.Context, order cloud.Order) (cloud.Quote, error) {
	q := cloud.Quote{Offers: map[cloud.Role]cloud.Offer{}, NeedsRelease: true}
	if len(order.Parameters) > 0 {
		return q, errors.New("--parameter is only for AWS")
	}

	pr, err := p.read(ctx, order.Name)
	if err != nil {
		return q, err
	}

	inv := pr.inventory()
	q.Location = cmp.Or(inv.Location, order.Location)
	if order.Location != "" && order.Location != q.Location {
		return q, fmt.Errorf("the swarm %s exists in %s, not in %s", order.Name, q.Location, order.Location)
	}

	additions := order.Additions(inv)
	if len(additions) > 0 && order.SSHKey == "" {
		return q, errors.New("new servers need your public SSH key: run ssh-keygen, or add --ssh-key FILE.pub")
	}

	offers, err := p.listOffers(ctx)
	if err != nil {
		return q, err
	}

	for _, role := range cloud.Roles {
		if additions[role] == 0 {
			continue
		}

		chosen, err := p.choose(offers, cmp.Or(order.Types[role], inheritType(inv, order, role)), q.Location)
		if err != nil {
			return q, err
		}
		q.Offers[role], q.Location = chosen.Offer, chosen.location
	}

	q.Currency = p.pricing.Currency
	if !inv.Exists {
		q.Others = []cloud.Resource{{Description: "a floating IP", Monthly: p.priceAddress(q.Location)}}
	}
	return q, nil
}

// inheritType returns the type of the replaced server, or of the newest server in the role or in the swarm, or "".
func inheritType(inv cloud.Inventory, order cloud.Order, role cloud.Role) string {
	if old, ok := inv.Find(order.Replaces); ok {
		return old.Type
	}

	var inRole, inSwarm string
	for _, s := range inv.Live() {
		inSwarm = s.Type
		if s.Role == role {
			inRole = s.Type
		}
	}
	return cmp.Or(inRole, inSwarm)
}

// choose returns the cheapest offer of a type in a location. Either may be empty. It never falls back on another type.
func (p *Provider) choose(offers []offer, serverType, location string) (offer, error) {
	var here, elsewhere []string
	for _, o := range offers {
		isHere := location == "" || o.location == location
		isDefault := serverType == "" && o.Arch == "amd64" && o.MemoryGB >= minDefaultMemory
		switch {
		case isHere && (o.Type == serverType || isDefault):
			return o, nil
		case isHere && len(here) < shownAlternatives:
			here = append(here, fmt.Sprintf("    %s in %s (%s, %g GB): %.2f %s a month",
				o.Type, o.location, o.Arch, o.MemoryGB, o.Monthly, p.pricing.Currency))
		case !isHere && (o.Type == serverType || isDefault) && !slices.Contains(elsewhere, o.location):
			elsewhere = append(elsewhere, o.location)
		}
	}

	lines := []string{fmt.Sprintf("%s is sold out or unknown in %s",
		cmp.Or(serverType, "every suitable type"), cmp.Or(location, "all locations"))}
	if len(here) > 0 {
		lines = append(append(lines, "These are the cheapest that you can choose with --type:"), here...)
	}
	if len(elsewhere) > 0 {
		lines = append(lines, "A new swarm can get it with --location "+strings.Join(elsewhere, " or "))
	}
	return offer{}, errors.New(strings.Join(lines, "\n"))
}
