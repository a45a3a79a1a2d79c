package ledger

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/engine"
)

// PortRequests returns the ports to publish, in allocation order, or none if the container shares a network
// namespace. exposed holds the ports exposed by the image and the config.
func PortRequests(exposed network.PortSet, h *container.HostConfig) ([]engine.PortRequest, error) {
	var list []engine.PortRequest
	for p, bindings := range h.PortBindings {
		if !p.IsValid() || p.Num() == 0 {
			return nil, Errorf(errdefs.ErrInvalidArgument, "invalid port specification: %q", p.String())
		}

		for _, b := range bindings {
			r := engine.PortRequest{Port: p, HostIP: b.HostIP.Unmap()}
			if r.HostIP == netip.IPv6Loopback() {
				return nil, Errorf(errdefs.ErrNotImplemented, "not implemented yet: a port published at ::1, "+
					"which the kernel cannot forward to a container: publish %s at 127.0.0.1", p)
			}

			var err error
			r.First, r.Last, err = parseHostPorts(b.HostPort)
			if err != nil {
				return nil, err
			}

			list = append(list, r)
		}

		if len(bindings) == 0 {
			list = append(list, engine.PortRequest{Port: p})
		}
	}

	if h.PublishAllPorts {
		for p := range exposed {
			if _, set := h.PortBindings[p]; !set {
				list = append(list, engine.PortRequest{Port: p})
			}
		}
	}

	// Allocate narrow ranges first, so that a flexible request does not take a port that another one needs.
	slices.SortFunc(list, func(a, b engine.PortRequest) int {
		rangeWidth := func(r engine.PortRequest) int {
			if r.First == 0 {
				return 1 << 16
			}

			return int(r.Last - r.First)
		}
		return cmp.Or(
			cmp.Compare(rangeWidth(a), rangeWidth(b)),
			cmp.Compare(a.Port.String(), b.Port.String()),
			a.HostIP.Compare(b.HostIP),
			cmp.Compare(a.First, b.First),
		)
	})

	if !h.NetworkMode.IsPrivate() {
		return nil, nil
	}

	return list, nil
}

// parseHostPorts parses a host port or range: "", "0", "8080" or "8000-8010".
func parseHostPorts(s string) (first, last uint16, err error) {
	if s == "" || s == "0" {
		return 0, 0, nil
	}

	from, to, isRange := strings.Cut(s, "-")
	if !isRange {
		to = from
	}

	a, aerr := strconv.ParseUint(from, 10, 16)
	b, berr := strconv.ParseUint(to, 10, 16)
	if aerr != nil || berr != nil || a == 0 || b < a {
		return 0, 0, Errorf(errdefs.ErrInvalidArgument, "invalid port specification: %q", s)
	}

	return uint16(a), uint16(b), nil
}

// portMap returns the container's ports for `inspect`. Unpublished ports have no bindings.
func portMap(c *Container) network.PortMap {
	m := network.PortMap{}
	for p := range c.Config.ExposedPorts {
		m[p] = nil
	}

	for p := range c.HostConfig.PortBindings {
		m[p] = nil
	}

	for _, p := range c.State.Sandbox.Ports {
		b := network.PortBinding{HostIP: p.HostIP}
		if p.HostPort != 0 {
			b.HostPort = strconv.Itoa(int(p.HostPort))
		}

		m[p.Port] = append(m[p.Port], b)
	}

	return m
}

// portSummaries returns the container's ports for `ps`. It avoids portMap, which would allocate a map per container.
func portSummaries(c *Container) []container.PortSummary {
	list := []container.PortSummary{}
	for _, p := range c.State.Sandbox.Ports {
		if p.HostPort != 0 {
			list = append(list, container.PortSummary{
				IP:          p.HostIP,
				PrivatePort: p.Port.Num(),
				PublicPort:  p.HostPort,
				Type:        string(p.Port.Proto()),
			})
		}
	}

	addUnpublished := func(p network.Port) {
		s := container.PortSummary{PrivatePort: p.Num(), Type: string(p.Proto())}
		samePort := func(o container.PortSummary) bool { return o.PrivatePort == s.PrivatePort && o.Type == s.Type }
		if !slices.ContainsFunc(list, samePort) {
			list = append(list, s)
		}
	}

	for p := range c.Config.ExposedPorts {
		addUnpublished(p)
	}

	for p := range c.HostConfig.PortBindings {
		addUnpublished(p)
	}

	slices.SortFunc(list, func(a, b container.PortSummary) int {
		return cmp.Or(
			cmp.Compare(a.PrivatePort, b.PrivatePort),
			cmp.Compare(a.Type, b.Type),
			a.IP.Compare(b.IP),
			cmp.Compare(a.PublicPort, b.PublicPort),
		)
	})
	return list
}
