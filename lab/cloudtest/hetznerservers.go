package cloudtest

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/hetznercloud/hcloud-go/v2/hcloud/schema"
)

// maxUserData is Hetzner's limit, in bytes.
const maxUserData = 32 << 10

// describeServerTypes returns the types, of which "t3.xlarge" is known to be sold out.
func describeServerTypes() []schema.ServerType {
	describe := func(name, arch string, memory float32, price string) schema.ServerType {
		monthly := schema.Price{Gross: price}
		return schema.ServerType{
			Name:         name,
			Architecture: arch,
			Cores:        2,
			Memory:       memory,
			Prices:       []schema.PricingServerTypePrice{{Location: location, PriceMonthly: monthly}},
			Locations:    []schema.ServerTypeLocation{{Name: location, Available: name != "t3.xlarge"}},
		}
	}
	return []schema.ServerType{
		describe(Large, "x86", 8, "8.0000"), describe(Arm, "arm", 4, "3.0000"), describe(Small, "x86", 4, "4.0000"),
		describe("t3.xlarge", "x86", 16, "16.0000"), describe(SoldOut, "x86", 32, "32.0000"),
	}
}

func listServerTypes(r *http.Request) any { return listPage(r, "server_types", describeServerTypes()) }

func describePricing(*http.Request) any {
	primary := schema.PricingPrimaryIPTypePrice{Location: location, PriceMonthly: schema.Price{Gross: "0.5000"}}
	floating := schema.PricingFloatingIPTypePrice{Location: location, PriceMonthly: schema.Price{Gross: "3.2500"}}
	return schema.PricingGetResponse{Pricing: schema.Pricing{
		Currency:   "EUR",
		PrimaryIPs: []schema.PricingPrimaryIP{{Type: "ipv4", Prices: []schema.PricingPrimaryIPTypePrice{primary}}},
		FloatingIPs: []schema.PricingFloatingIPType{
			{Type: "ipv4", Prices: []schema.PricingFloatingIPTypePrice{floating}},
		},
	}}
}

func (h *Hetzner) listServers(r *http.Request) any {
	return listPage(r, "servers", slices.DeleteFunc(slices.Clone(h.servers), func(s *hetznerServer) bool {
		return !isListed(r, s.Name, s.Labels, s.Created)
	}))
}

func (h *Hetzner) findServer(id int64) *hetznerServer {
	if i := slices.IndexFunc(h.servers, func(s *hetznerServer) bool { return s.ID == id }); i >= 0 {
		return h.servers[i]
	}
	return nil
}

func (h *Hetzner) createServer(r *http.Request) any {
	var req schema.ServerCreateRequest
	isValid := decode(r, &req) && hostName.MatchString(req.Name) && req.Location == location &&
		req.Image.Name == "debian-13" && len(req.UserData) <= maxUserData
	isUnknown := func(id int64) bool { return h.findKey(id) < 0 }
	hasKeys := len(req.SSHKeys) > 0 && !slices.ContainsFunc(req.SSHKeys, isUnknown)
	types := describeServerTypes()
	i := slices.IndexFunc(types, func(t schema.ServerType) bool { return t.Name == req.ServerType.Name })
	switch {
	case !isValid || !hasKeys || i < 0:
		return invalid
	case slices.ContainsFunc(h.servers, func(s *hetznerServer) bool { return s.Name == req.Name }):
		return nameIsUsed
	case types[i].Name == SoldOut || !types[i].Locations[0].Available:
		return hetznerRefusal{http.StatusPreconditionFailed, "resource_unavailable"}
	case len(h.servers) >= maxServers:
		return hetznerRefusal{http.StatusForbidden, "resource_limit_exceeded"}
	}

	s := &hetznerServer{Server: schema.Server{
		ID:         h.newID(),
		Name:       req.Name,
		Status:     "initializing",
		Created:    time.Now(),
		ServerType: types[i],
		Location:   schema.Location{Name: location},
		Labels:     readLabels(req.Labels),
	}}
	s.host, s.PublicNet.IPv4.IP = h.hosts.Boot(Machine{Zone: location, UserData: req.UserData})
	h.servers = append(h.servers, s)
	return schema.ServerCreateResponse{Server: s.Server, Action: h.startAction(s.ID)}
}

func (h *Hetzner) getServer(r *http.Request) any {
	if s := h.findServer(pathID(r)); s != nil {
		return schema.ServerGetResponse{Server: s.Server}
	}
	return notFound
}

func (h *Hetzner) updateServer(r *http.Request) any {
	var req schema.ServerUpdateRequest
	if !decode(r, &req) {
		return invalid
	}

	if s := h.findServer(pathID(r)); s != nil && req.Labels != nil {
		s.Labels = *req.Labels
	}
	return h.getServer(r)
}

func (h *Hetzner) deleteServer(r *http.Request) any {
	s := h.findServer(pathID(r))
	switch {
	case s == nil:
		return notFound
	case !isDue(h.lockedAt[s.ID]):
		return locked
	}

	for _, a := range h.addresses {
		if a.Server != nil && *a.Server == s.ID {
			a.Server = nil
		}
	}
	if s.host != 0 {
		h.hosts.Stop(s.host, false)
	}

	s.Status = "deleting"
	return schema.ServerDeleteResponse{Action: h.startAction(s.ID)}
}

func (h *Hetzner) listAddresses(r *http.Request) any {
	return listPage(r, "floating_ips", slices.DeleteFunc(slices.Clone(h.addresses), func(a *schema.FloatingIP) bool {
		return !isListed(r, a.Name, a.Labels, a.Created)
	}))
}

func (h *Hetzner) findAddress(r *http.Request) *schema.FloatingIP {
	if i := slices.IndexFunc(h.addresses, func(a *schema.FloatingIP) bool { return a.ID == pathID(r) }); i >= 0 {
		return h.addresses[i]
	}
	return nil
}

// createAddress takes an address from the range for benchmarks, beside the lab's.
func (h *Hetzner) createAddress(r *http.Request) any {
	var req schema.FloatingIPCreateRequest
	if !decode(r, &req) || req.Type != "ipv4" || req.Name == nil || req.HomeLocation == nil {
		return invalid
	}
	if *req.HomeLocation != location {
		return invalid
	}
	if slices.ContainsFunc(h.addresses, func(a *schema.FloatingIP) bool { return a.Name == *req.Name }) {
		return nameIsUsed
	}

	id := h.newID()
	a := &schema.FloatingIP{
		ID:           id,
		Name:         *req.Name,
		Type:         req.Type,
		IP:           fmt.Sprint("198.19.200.", id%250+1),
		HomeLocation: schema.Location{Name: location},
		Labels:       readLabels(req.Labels),
		Created:      time.Now(),
	}
	h.addresses = append(h.addresses, a)
	return schema.FloatingIPCreateResponse{FloatingIP: *a}
}

func (h *Hetzner) updateAddress(r *http.Request) any {
	var req schema.FloatingIPUpdateRequest
	a := h.findAddress(r)
	switch {
	case !decode(r, &req):
		return invalid
	case a == nil:
		return notFound
	case req.Labels != nil:
		a.Labels = *req.Labels
	}
	return schema.FloatingIPUpdateResponse{FloatingIP: *a}
}

func (h *Hetzner) assignAddress(r *http.Request) any {
	var req schema.FloatingIPActionAssignRequest
	isValid := decode(r, &req)
	a, s := h.findAddress(r), h.findServer(req.Server)
	switch {
	case !isValid:
		return invalid
	case a == nil || s == nil:
		return notFound
	case !isDue(h.lockedAt[a.ID]) || !isDue(h.lockedAt[s.ID]):
		return locked
	}

	a.Server = &s.ID
	h.hosts.Route(a.IP, s.host)
	return schema.FloatingIPActionAssignResponse{Action: h.startAction(a.ID)}
}

func (h *Hetzner) deleteAddress(r *http.Request) any {
	a := h.findAddress(r)
	switch {
	case a == nil:
		return notFound
	case !isDue(h.lockedAt[a.ID]):
		return locked
	}

	h.addresses = slices.DeleteFunc(h.addresses, func(other *schema.FloatingIP) bool { return other == a })
	return nil
}
