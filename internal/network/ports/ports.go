// Package ports allocates host ports to containers.
//
// It decides whether a requested port is free, picks ephemeral ports, and words the errors. It never touches the
// kernel: a [Probe] from the caller detects ports that host processes use.
package ports

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
)

// Containers that request no particular host port get one from Linux's ephemeral range, as in Docker.
const firstEphemeral, lastEphemeral = 32768, 60999

// Allocator tracks allocated host ports. The zero value is ready to use. It is not safe for concurrent use.
type Allocator struct {
	bindings map[key][]binding
	cursor   uint16 // last allocated ephemeral port
}

type key struct {
	protocol string
	port     uint16
}

// Holder identifies the container that holds a port. Name appears in conflict errors.
type Holder struct {
	ID, Name string
	// Wildcards are the addresses to bind if a request names none: 0.0.0.0 (the default), :: or both. A port gets the
	// same number on both.
	Wildcards []netip.Addr
}

// Wildcards returns the wildcard address of each family in which s has a gateway.
func Wildcards(s *engine.Sandbox) (addrs []netip.Addr) {
	if s.Gateway() != nil {
		addrs = append(addrs, netip.IPv4Unspecified())
	}
	if s.Gateway6() != nil {
		addrs = append(addrs, netip.IPv6Unspecified())
	}
	return addrs
}

type binding struct {
	id, name string
	ip       netip.Addr
}

// Probe returns an error if a host port cannot be used, for example because a process has bound it.
type Probe func(protocol string, ip netip.Addr, port uint16) error

// Allocate allocates the requested ports, all or none. It fails with Conflict if a port belongs to another container,
// is listed in swarm, or is rejected by probe. probe may be nil.
func (al *Allocator) Allocate(
	holder Holder,
	want []engine.PortRequest,
	swarm []network.Port,
	probe Probe,
) ([]engine.PublishedPort, error) {
	var got []engine.PublishedPort
	for _, r := range want {
		p, err := al.allocateOne(holder, r, swarm, probe)
		if err != nil {
			al.Release(holder.ID)
			return nil, err
		}

		got = append(got, p...)
	}

	return got, nil
}

func (al *Allocator) allocateOne(
	holder Holder,
	r engine.PortRequest,
	swarm []network.Port,
	probe Probe,
) ([]engine.PublishedPort, error) {
	addrs := holder.Wildcards
	if len(addrs) == 0 {
		addrs = []netip.Addr{netip.IPv4Unspecified()}
	}

	if r.HostIP.IsValid() {
		if !slices.ContainsFunc(addrs, func(a netip.Addr) bool { return a.BitLen() == r.HostIP.BitLen() }) {
			return nil, errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(
				"cannot publish port %s at %s, because the container has no %[3]s address: "+
					"put it on a network with %[3]s",
				r.Port, r.HostIP, network.FamilyOf(r.HostIP)))
		}

		addrs = []netip.Addr{r.HostIP}
	}

	first := r.First
	n := int(r.Last-r.First) + 1
	low := first
	if first == 0 {
		low = firstEphemeral
		n = lastEphemeral - firstEphemeral + 1
		first = al.cursor + 1
		if first < firstEphemeral || first > lastEphemeral {
			first = firstEphemeral
		}
	}

	var err error
	for i := range n {
		port := low + uint16((int(first-low)+i)%n)
		var got []engine.PublishedPort
		for _, ip := range addrs {
			p := engine.PublishedPort{Port: r.Port, HostIP: ip, HostPort: port}
			err = al.checkFree(p, swarm, probe)
			if err != nil {
				break
			}

			got = append(got, p)
		}

		if err == nil {
			if r.First == 0 {
				al.cursor = port
			}

			for _, p := range got {
				al.Add(holder, p)
			}

			return got, nil
		}
	}

	if r.First == 0 {
		err = conflict("all ports are allocated")
	}

	return nil, err
}

// conflict returns a Conflict error with exactly this message.
func conflict(format string, args ...any) error {
	return errdefs.ErrConflict.WithMessage(fmt.Sprintf(format, args...))
}

func (al *Allocator) checkFree(p engine.PublishedPort, swarm []network.Port, probe Probe) error {
	protocol := string(p.Port.Proto())
	addr := netip.AddrPortFrom(p.HostIP, p.HostPort)
	for _, b := range al.bindings[key{protocol, p.HostPort}] {
		wildcard := b.ip.IsUnspecified() || p.HostIP.IsUnspecified()
		if b.ip == p.HostIP || b.ip.BitLen() == p.HostIP.BitLen() && wildcard {
			if b.name != "" {
				return conflict("Bind for %s failed: port is already allocated: container %s has it", addr, b.name)
			}

			return conflict("Bind for %s failed: port is already allocated", addr)
		}
	}

	for _, s := range swarm {
		if s.Protocol == protocol && s.Published == p.HostPort {
			return conflict("Bind for %s failed: port is already allocated: a service of the swarm publishes it", addr)
		}
	}

	if probe == nil {
		return nil
	}
	if err := probe(protocol, p.HostIP, p.HostPort); err != nil {
		return conflict("failed to bind host port for %s:%s: %s", addr, p.Port, err)
	}

	return nil
}

// Add records a port as allocated without checking it, for example after a restart.
func (al *Allocator) Add(holder Holder, p engine.PublishedPort) {
	if al.bindings == nil {
		al.bindings = map[key][]binding{}
	}
	k := key{string(p.Port.Proto()), p.HostPort}
	al.bindings[k] = append(al.bindings[k], binding{holder.ID, holder.Name, p.HostIP})
}

// Release frees all ports of a container.
func (al *Allocator) Release(id string) {
	for k, list := range al.bindings {
		left := slices.DeleteFunc(list, func(b binding) bool { return b.id == id })
		if len(left) == 0 {
			delete(al.bindings, k)
		} else {
			al.bindings[k] = left
		}
	}
}
