package agent

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// hostPorts returns the exposed ports and bindings for the task's host-mode ports.
func hostPorts(t *cluster.Task) (network.PortSet, network.PortMap, error) {
	if len(t.HostPorts) == 0 {
		return nil, nil, nil
	}

	publishing, err := cluster.PortPublishingOf(t.Labels)
	if err != nil {
		return nil, nil, err
	}

	addrs := map[string][]netip.Addr{} // by label
	exposed, bindings := network.PortSet{}, network.PortMap{}
	for _, p := range t.HostPorts {
		port, err := network.ParsePort(fmt.Sprintf("%d/%s", p.TargetPort, p.Protocol))
		if err != nil {
			return nil, nil, errdefs.ErrInvalidArgument.WithMessage(
				fmt.Sprintf("invalid target port %d/%s: %s", p.TargetPort, p.Protocol, err))
		}

		options, label := publishing.For(p)
		if addrs[label] == nil {
			addrs[label], err = hostAddresses(options, label+"="+t.Labels[label])
			if err != nil {
				return nil, nil, err
			}
		}

		exposed[port] = struct{}{}
		for _, ip := range addrs[label] {
			b := network.PortBinding{HostIP: ip}
			if p.PublishedPort != 0 {
				b.HostPort = strconv.FormatUint(uint64(p.PublishedPort), 10)
			}

			bindings[port] = append(bindings[port], b)
		}
	}

	return exposed, bindings, nil
}

// hostAddresses returns the local addresses to bind a host-mode port to. The zero address means all.
func hostAddresses(publishing *cluster.Publishing, label string) ([]netip.Addr, error) {
	if !publishing.IsRestricted() {
		return []netip.Addr{{}}, nil
	}

	local, err := net.InterfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("list the addresses of this node: %w", err)
	}

	var addrs []netip.Addr
	for _, a := range local {
		p, err := netip.ParsePrefix(a.String())
		if err == nil && publishing.ListensOn(p.Addr()) && !slices.Contains(addrs, p.Addr()) {
			addrs = append(addrs, p.Addr())
		}
	}

	if len(addrs) == 0 {
		return nil, errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(
			"this node has no address matching label %s: constrain the service to nodes that do", label))
	}

	return addrs, nil
}

// portStatus returns the host ports bound to the task's container, sorted.
func portStatus(t *cluster.Task, info *container.InspectResponse) swarm.PortStatus {
	var st swarm.PortStatus
	if len(t.HostPorts) == 0 || info.NetworkSettings == nil {
		return st
	}

	for port, bindings := range info.NetworkSettings.Ports {
		for _, b := range bindings {
			n, err := strconv.ParseUint(b.HostPort, 10, 16)
			if err != nil {
				continue
			}

			st.Ports = append(st.Ports, swarm.PortConfig{
				Protocol:      port.Proto(),
				TargetPort:    uint32(port.Num()),
				PublishedPort: uint32(n),
				PublishMode:   swarm.PortConfigPublishModeHost,
			})
		}
	}

	slices.SortFunc(st.Ports, swarm.PortConfig.Compare)
	st.Ports = slices.Compact(st.Ports) // one binding for each address
	return st
}

// exposedPort returns a container's only exposed TCP port, or 0. Of several, any might be meant for administration.
func exposedPort(c *container.Config) uint16 {
	if ports := listExposedPorts(c); len(ports) == 1 {
		return ports[0]
	}
	return 0
}

// listExposedPorts returns a container's exposed TCP ports.
func listExposedPorts(c *container.Config) (ports []uint16) {
	if c == nil {
		return nil
	}

	for p := range c.ExposedPorts {
		if p.Proto() == network.TCP {
			ports = append(ports, p.Num())
		}
	}
	return ports
}
