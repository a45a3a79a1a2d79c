package ledger

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/order"
)

// labelTask is the label in which the agent stores a container's swarm task ID.
const labelTask = "com.docker.swarm.task.id"

// IsTask reports whether c configures the container of a swarm task.
func IsTask(c *container.Config) bool { return c.Labels[labelTask] != "" }

// NetworkFinder looks up a network on this host.
type NetworkFinder func(ref string) (*network.Inspect, error)

// ResolveNetworks returns the endpoint settings of a new container, keyed by network name: those in want and the
// network of its mode. As in Docker, want replaces the default bridge. A network that does not exist yet keeps the
// given name and must exist when the container starts.
func ResolveNetworks(
	h *container.HostConfig,
	want map[string]*network.EndpointSettings,
	find NetworkFinder,
) (map[string]*network.EndpointSettings, error) {
	mode := NetworkName(h.NetworkMode)
	if h.NetworkMode.IsContainer() {
		for ref := range want { // clients repeat the mode here
			if ref != string(h.NetworkMode) {
				return nil, errSharedNamespace()
			}
		}

		return nil, nil
	}

	out := map[string]*network.EndpointSettings{}
	for ref, s := range want {
		if ref == network.NetworkDefault {
			ref = network.NetworkBridge
		}

		n := findOrNil(find, ref)
		name := ref
		if n != nil {
			name = n.Name
		}

		s, err := sanitizeEndpoint(name, n, s)
		if err != nil {
			return nil, Errorf(errdefs.ErrInvalidArgument, "invalid config for network %s: %s", ref, err)
		}

		s.NetworkID = initialNetworkID(n)
		out[name] = s
	}

	name := mode
	n := findOrNil(find, mode)
	if n != nil {
		name = n.Name
	}

	bridgeReplaced := mode == network.NetworkBridge && len(out) > 0 && out[network.NetworkHost] == nil
	if out[name] == nil && !bridgeReplaced {
		out[name] = &network.EndpointSettings{NetworkID: initialNetworkID(n)}
	}

	if len(out) > 1 {
		if h.NetworkMode.IsHost() || out[network.NetworkHost] != nil {
			return nil, errSharedNamespace()
		}
		if h.NetworkMode.IsNone() || out[network.NetworkNone] != nil {
			return nil, errNoneNetwork()
		}
	}

	return out, nil
}

// initialNetworkID returns the network ID that an endpoint has before the first start, if any. The ID of a predefined
// network is stable, and a swarm network may share its name with a local one. n may be nil.
func initialNetworkID(n *network.Inspect) string {
	if n != nil && (n.Scope == "swarm" || !container.NetworkMode(n.Name).IsUserDefined()) {
		return n.ID
	}
	return ""
}

func errSharedNamespace() error {
	return Errorf(errdefs.ErrInvalidArgument,
		"container sharing network namespace with another container or host cannot be connected to any other network")
}

func errNoneNetwork() error {
	return Errorf(errdefs.ErrInvalidArgument,
		"container cannot be connected to multiple networks with one of the networks in private (none) mode")
}

func findOrNil(find NetworkFinder, ref string) *network.Inspect {
	if find == nil {
		return nil
	}
	n, err := find(ref)
	if err != nil {
		return nil
	}
	return n
}

// sanitizeEndpoint validates s and returns a copy with only the fields that users may set. n is nil if the network
// does not exist yet.
func sanitizeEndpoint(name string, n *network.Inspect, s *network.EndpointSettings) (*network.EndpointSettings, error) {
	if s == nil {
		return &network.EndpointSettings{}, nil
	}

	out := &network.EndpointSettings{
		IPAMConfig: s.IPAMConfig.Copy(),
		Links:      slices.Clone(s.Links),
		Aliases:    slices.Clone(s.Aliases),
		DriverOpts: maps.Clone(s.DriverOpts),
		GwPriority: s.GwPriority,
		MacAddress: slices.Clone(s.MacAddress),
	}
	var errs []error
	addError := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	userDefined := container.NetworkMode(name).IsUserDefined()

	if c := out.IPAMConfig; c != nil {
		c.IPv4Address, c.IPv6Address = c.IPv4Address.Unmap(), c.IPv6Address.Unmap()
		switch {
		case !userDefined && (c.IPv4Address.IsValid() || c.IPv6Address.IsValid()):
			addError("user-specified IP address is supported on user-defined networks only")
		case c.IPv4Address.IsValid() && (!c.IPv4Address.Is4() || c.IPv4Address.IsUnspecified()):
			addError("invalid IPv4 address: %s", c.IPv4Address)
		case c.IPv6Address.IsValid() && (!c.IPv6Address.Is6() || c.IPv6Address.IsUnspecified()):
			addError("invalid IPv6 address: %s", c.IPv6Address)
		default:
			for _, a := range []netip.Addr{c.IPv4Address, c.IPv6Address} {
				if a.IsValid() && n != nil && !subnetsContain(n, a) {
					addError("no configured subnet contains IP address %s", a)
				}
			}
		}

		for i, a := range c.LinkLocalIPs {
			c.LinkLocalIPs[i] = a.Unmap()
			if !a.Unmap().IsLinkLocalUnicast() {
				addError("invalid link-local IP address: %s", a)
			}
		}
	}

	if !userDefined && len(out.Aliases) > 0 {
		addError("network-scoped aliases are only supported for user-defined networks")
	}

	if !userDefined && len(out.Links) > 0 {
		addError("links are only supported for user-defined networks")
	}

	if m := out.MacAddress; len(m) > 0 && (len(m) != 6 || m[0]&1 != 0) {
		addError("invalid MAC address: %s", m)
	}

	for _, l := range out.Links {
		if target, alias := parseLink(l); target == "" || alias == "" {
			addError("invalid link: %q", l)
		}
	}

	if err := applyEndpointOptions(out.DriverOpts, &engine.EndpointRequest{}); err != nil {
		addError("%w", err)
	}

	if len(errs) > 0 {
		return nil, fmt.Errorf("invalid endpoint settings:\n%w", errors.Join(errs...))
	}

	return out, nil
}

func subnetsContain(n *network.Inspect, a netip.Addr) bool {
	return slices.ContainsFunc(n.IPAM.Config, func(c network.IPAMConfig) bool { return c.Subnet.Contains(a) })
}

// parseLink parses "container:alias" or "container".
func parseLink(s string) (target, alias string) {
	target, alias, hasAlias := strings.Cut(s, ":")
	if !hasAlias {
		alias = target
	}
	return strings.TrimPrefix(target, "/"), alias
}

// Attachment returns the request for the container's network sandbox.
func (c *Container) Attachment() (engine.Attachment, error) {
	ports, err := PortRequests(c.Config.ExposedPorts, c.HostConfig)
	if err != nil {
		return engine.Attachment{}, err
	}
	if c.Networks[network.NetworkNone] != nil { // an empty namespace
		return engine.Attachment{Name: c.Name, Networks: []engine.EndpointRequest{}, Resolvers: c.HostConfig.DNS}, nil
	}

	a := engine.Attachment{
		Name:      c.Name,
		Task:      c.Config.Labels[labelTask],
		Ingress:   c.Ingress,
		Ports:     ports,
		Resolvers: c.HostConfig.DNS,
		Egress:    c.Egress,

		HasFixedAddrs: !c.hasNetAdmin(),
	}
	if c.Networks == nil { // old records have no Networks and imply the default bridge
		const name = network.NetworkBridge
		a.Networks = []engine.EndpointRequest{{Network: name, IsIsolated: c.isIsolatedOn(name)}}
		return a, nil
	}

	a.Networks = []engine.EndpointRequest{}
	first := NetworkName(c.HostConfig.NetworkMode)
	names := slices.SortedFunc(maps.Keys(c.Networks), func(a, b string) int { // the mode's network is eth0
		return cmp.Or(order.TrueFirst(a == first, b == first), cmp.Compare(a, b))
	})
	for _, name := range names {
		s := c.Networks[name]
		r := engine.EndpointRequest{Network: name, Priority: s.GwPriority, Names: c.dnsNames(name, s.Aliases)}
		r.IsIsolated = c.isIsolatedOn(name)
		if container.NetworkMode(name).IsUserDefined() {
			r.NetworkID = s.NetworkID
		}

		if s.IPAMConfig != nil {
			r.Addr, r.Addr6 = s.IPAMConfig.IPv4Address, s.IPAMConfig.IPv6Address
			r.LinkLocal = s.IPAMConfig.LinkLocalIPs
		}

		if len(s.MacAddress) > 0 {
			r.MAC = s.MacAddress.String()
		}

		for _, l := range s.Links {
			target, alias := parseLink(l)
			if r.Links == nil {
				r.Links = map[string]string{}
			}

			r.Links[alias] = target
		}

		if err := applyEndpointOptions(s.DriverOpts, &r); err != nil {
			return a, err
		}

		a.Networks = append(a.Networks, r)
	}

	return a, nil
}

// isIsolatedOn reports whether the network is only a task's way out.
func (c *Container) isIsolatedOn(name string) bool {
	return name == network.NetworkBridge && c.Config.Labels[labelTask] != "" && !c.SharesBridge
}

// hasNetAdmin reports whether the container may change its addresses or route for others.
func (c *Container) hasNetAdmin() bool {
	return c.HostConfig.Privileged || slices.ContainsFunc(c.HostConfig.CapAdd, func(name string) bool {
		name = strings.TrimPrefix(strings.ToUpper(name), "CAP_")
		return name == "NET_ADMIN" || name == "ALL"
	})
}

// dnsNames returns the container's DNS names on a network: its name, aliases, short ID and hostname. As in Docker, it
// has none on predefined networks.
func (c *Container) dnsNames(name string, aliases []string) []string {
	if !container.NetworkMode(name).IsUserDefined() {
		return nil
	}

	var out []string
	seen := map[string]bool{"": true}
	for _, n := range slices.Concat([]string{c.Name}, aliases, []string{c.ID[:12], c.Config.Hostname}) {
		if !seen[n] {
			seen[n] = true
			out = append(out, n)
		}
	}

	return out
}

// UsesSandbox reports whether the container has its own network namespace. That includes the "none" network, which a
// running container can leave for another.
func (c *Container) UsesSandbox() bool { return c.HostConfig.NetworkMode.IsPrivate() }

// WithSandbox returns a copy of c with sandbox s. It also stores the network IDs in Networks, where they outlast the
// run.
func (c *Container) WithSandbox(s engine.Sandbox) *Container {
	updated := *c
	updated.State.Sandbox = s
	updated.Networks = maps.Clone(c.Networks)
	for _, ep := range s.Endpoints {
		if old := updated.Networks[ep.Network]; old != nil && old.NetworkID != ep.NetworkID {
			e := old.Copy()
			e.NetworkID = ep.NetworkID
			updated.Networks[ep.Network] = e
		}
	}

	return &updated
}

// endpointSettings returns the container's endpoints for `inspect` and `ps`.
func endpointSettings(c *Container) map[string]*network.EndpointSettings {
	all := c.Networks
	if all == nil && !c.HostConfig.NetworkMode.IsContainer() {
		all = map[string]*network.EndpointSettings{NetworkName(c.HostConfig.NetworkMode): {}}
	}

	out := make(map[string]*network.EndpointSettings, len(all))
	for name, s := range all {
		if len(all) > 1 && c.isIsolatedOn(name) {
			continue // as in Docker; Traefik would take it for the way to the task
		}

		e := s.Copy()
		if ep := c.State.Sandbox.EndpointOn(name); ep != nil {
			e.NetworkID, e.EndpointID = ep.NetworkID, ep.ID
			e.IPAddress, e.IPPrefixLen, e.Gateway = ep.Addr, ep.Bits, ep.Gateway
			if mac, err := net.ParseMAC(ep.MAC); err == nil {
				e.MacAddress = network.HardwareAddr(mac)
			}

			e.GlobalIPv6Address, e.GlobalIPv6PrefixLen, e.IPv6Gateway = ep.Addr6, ep.Bits6, ep.Gateway6
		}

		e.DNSNames = c.dnsNames(name, s.Aliases)
		out[name] = e
	}

	return out
}

// PruneNetworks calls remove for each unused local network that matches the filters of POST /networks/prune. It skips
// networks that have come into use in the meantime.
func (l *Ledger) PruneNetworks(
	all []network.Inspect,
	filters map[string][]string,
	remove func(id string) error,
) (*network.PruneReport, error) {
	// Swarm networks are pruned by the managers.
	all = slices.DeleteFunc(slices.Clone(all), func(n network.Inspect) bool { return n.Scope == "swarm" })
	list, err := PrunableNetworks(all, filters)
	if err != nil {
		return nil, err
	}

	out := &network.PruneReport{NetworksDeleted: []string{}}
	for _, n := range list {
		switch err := remove(n.ID); {
		case err == nil:
			out.NetworksDeleted = append(out.NetworksDeleted, n.Name)
		case !errdefs.IsPermissionDenied(err) && !errdefs.IsNotFound(err):
			return nil, err
		}
	}

	l.Announce(engine.Event{Type: "network", Action: "prune", Attributes: map[string]string{"reclaimed": "0"}})
	return out, nil
}

// PrunableNetworks returns the unused networks that match the filters of POST /networks/prune.
func PrunableNetworks(all []network.Inspect, filters map[string][]string) ([]network.Inspect, error) {
	var until time.Time
	for k, values := range filters {
		switch k {
		case "label", "label!":
		case "until":
			if len(values) == 0 {
				continue
			}
			if len(values) > 1 {
				return nil, Errorf(errdefs.ErrInvalidArgument,
					"invalid filter: 'until' cannot be specified more than once")
			}

			var err error
			until, err = parseUntil(values[0], time.Now())
			if err != nil {
				return nil, err
			}
		default:
			return nil, Errorf(errdefs.ErrInvalidArgument, "invalid filter '%s'", k)
		}
	}

	lacks := func(n network.Inspect) func(string) bool {
		return func(v string) bool { return !MatchLabel(n.Labels, v) }
	}
	var out []network.Inspect
	for _, n := range all {
		predefined := !container.NetworkMode(n.Name).IsUserDefined()
		protected := predefined || n.Ingress || n.ConfigOnly || len(n.Containers) > 0
		tooNew := !until.IsZero() && n.Created.After(until)
		excludedByLabel := slices.ContainsFunc(filters["label"], lacks(n)) ||
			len(filters["label!"]) > 0 && !slices.ContainsFunc(filters["label!"], lacks(n))
		if protected || tooNew || excludedByLabel {
			continue
		}

		out = append(out, n)
	}

	return out, nil
}

// ReportNetwork emits a network event.
func (l *Ledger) ReportNetwork(n *network.Inspect, action string) {
	l.Announce(engine.Event{
		Type:       "network",
		Action:     action,
		ID:         n.ID,
		Attributes: map[string]string{"name": n.Name, "type": n.Driver},
	})
}

// ReportEndpoints emits disconnect and connect events for the difference between two states of a sandbox.
func (l *Ledger) ReportEndpoints(containerID string, old, current engine.Sandbox) {
	l.mu.Lock()
	defer l.mu.Unlock()

	report := func(action string, list []engine.Endpoint, others *engine.Sandbox) {
		for _, ep := range list {
			if o := others.EndpointOn(ep.NetworkID); o != nil && o.ID == ep.ID {
				continue
			}

			l.emit(engine.Event{
				Type:   "network",
				Action: action,
				ID:     ep.NetworkID,
				Attributes: map[string]string{
					"container": containerID, "name": ep.Network, "type": ep.Driver,
				},
			})
		}
	}

	report("disconnect", old.Endpoints, &current)
	report("connect", current.Endpoints, &old)
}
