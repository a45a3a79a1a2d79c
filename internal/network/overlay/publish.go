package overlay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/balance"
	"shoal.dev/shoal/internal/network/ports"
	"shoal.dev/shoal/internal/network/sockets"
)

// takePorts gives a container the ports that it asks for, or leaves it those that it has if it asks for the same. x is
// locked.
func (b *boxes) takePorts(x *box, want []engine.PortRequest, swarm []network.Port, probe ports.Probe) error {
	want = x.bound(want)
	if slices.Equal(x.Asked, want) && !slices.ContainsFunc(x.Ports, func(p engine.PublishedPort) bool {
		return (p.HostPort == 0) != x.routed(network.FamilyOf(p.HostIP))
	}) {
		return nil
	}

	hosts, own := x.split(want)
	b.mu.Lock()
	b.book.Release(x.ID)
	at := slices.DeleteFunc(ports.Everywhere(x.sandbox()), func(a netip.Addr) bool { return x.routed(network.FamilyOf(a)) })
	got, err := b.book.Take(ports.Holder{ID: x.ID, Name: x.Name, At: at}, hosts, swarm, probe)
	if err != nil {
		want, own = nil, nil
	}

	x.Asked, x.Ports = slices.Clone(want), append(got, own...)
	b.mu.Unlock()
	return errors.Join(err, writeJSON(b.file(x.ID), x))
}

// routed says whether the container's ports of the family are its own, at its own address, and none of the host's.
func (x *box) routed(f network.Family) bool {
	way := x.way(f)
	return way != nil && way.net.Routed(f)
}

// split parts what a container publishes into ports of the host and its own, which have no number on the host.
func (x *box) split(want []engine.PortRequest) (hosts []engine.PortRequest, own []engine.PublishedPort) {
	for _, r := range want {
		left := 0
		for _, f := range network.Families {
			switch {
			case x.way(f) == nil && !r.HostIP.IsValid(), r.HostIP.IsValid() && network.FamilyOf(r.HostIP) != f:
			case x.routed(f):
				all := netip.IPv4Unspecified()
				if f == network.IPv6 {
					all = netip.IPv6Unspecified()
				}

				own = append(own, engine.PublishedPort{Port: r.Port, HostIP: all})
			default:
				left++
			}
		}

		if left > 0 {
			hosts = append(hosts, r)
		}
	}

	return hosts, own
}

// direct are the ports of containers that are reached at their own addresses, sorted.
func (b *boxes) direct() []balance.Direct {
	b.mu.Lock()
	defer b.mu.Unlock()
	var list []balance.Direct
	for _, x := range b.byID {
		for _, p := range x.Ports {
			f := network.FamilyOf(p.HostIP)
			if way := x.way(f); way != nil && (way.net.Routed(f) || len(way.net.Trusted()) > 0) {
				list = append(list, balance.Direct{
					Protocol: string(p.Port.Proto()),
					At:       netip.AddrPortFrom(way.addr(f), p.Port.Num()),
				})
			}
		}
	}

	slices.SortFunc(list, func(a, b balance.Direct) int {
		return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), a.At.Compare(b.At))
	})
	return slices.Compact(list)
}

// bound fills in the address of the host that the container's network has for ports that name none. A container that
// nothing reaches through the host publishes no port, as in Docker: it is on internal networks only, or its way out is
// the host's own link.
func (x *box) bound(want []engine.PortRequest) []engine.PortRequest {
	way := x.way(network.IPv4)
	if w := cmp.Or(way, x.way(network.IPv6)); w == nil || !w.net.Bridged() {
		return nil
	}
	if way == nil || !way.net.HostBinding().IsValid() {
		return want
	}

	want = slices.Clone(want)
	for i := range want {
		if !want[i].HostIP.IsValid() {
			want[i].HostIP = way.net.HostBinding()
		}
	}

	return want
}

// published are the ports of all containers, sorted.
func (b *boxes) published() []balance.Published {
	b.mu.Lock()
	defer b.mu.Unlock()
	var list []balance.Published
	for _, x := range b.byID {
		for _, p := range x.Ports {
			f := network.FamilyOf(p.HostIP)
			way := x.way(f)
			if way == nil || !way.net.Bridged() || p.HostPort == 0 { // nothing comes in through the host, as in Docker
				continue
			}

			list = append(list, balance.Published{
				Protocol: string(p.Port.Proto()),
				IP:       p.HostIP,
				Port:     p.HostPort,
				To:       netip.AddrPortFrom(way.addr(f), p.Port.Num()),
			})
		}
	}

	slices.SortFunc(list, func(a, b balance.Published) int {
		return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.Port, b.Port), a.IP.Compare(b.IP))
	})
	return list
}

// swarmPorts are the ports that services publish.
func (k *Kernel) swarmPorts() []network.Port {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.want == nil || k.want.Ingress == nil {
		return nil
	}
	return k.want.Ingress.Ports
}

// publish brings the ruleset to the host's networks and the containers' ports.
func (k *Kernel) publish(ctx context.Context) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.republish(ctx)
}

// republish is publish with k.mu held.
func (k *Kernel) republish(ctx context.Context) error {
	switch {
	case !k.subnet.IsValid(): // taken down meanwhile
		return nil
	case k.have != nil:
		return k.table.Apply(ctx, k.rules(k.have))
	case k.want != nil:
		return k.reconcile(ctx)
	}

	// No Apply yet: a mesh from before a restart goes on untouched.
	there, err := k.table.HasMesh()
	if err != nil {
		return err
	}
	if there {
		return k.table.Publish(ctx, k.rules(&mesh{}))
	}

	return k.table.Apply(ctx, k.rules(&mesh{}))
}

// probe binds a port of the host for a moment, to see whether a process has it. There is no way to ask for a port of
// SCTP without the kernel's module for it.
func (k *Kernel) probe(protocol string, ip netip.Addr, port uint16) error {
	var owner string
	err := k.host.Do(func() (err error) {
		defer func() {
			if errors.Is(err, unix.EADDRINUSE) {
				owner, _ = sockets.Owner(protocol, ip, port)
			}
		}()
		at, version := netip.AddrPortFrom(ip, port), "4"
		if ip.Is6() {
			version = "6" // which leaves the port's IPv4 side alone
		}

		switch protocol {
		case "tcp":
			l, err := net.ListenTCP("tcp"+version, net.TCPAddrFromAddrPort(at))
			if err != nil {
				return err
			}

			return l.Close()
		case "udp":
			c, err := net.ListenUDP("udp"+version, net.UDPAddrFromAddrPort(at))
			if err != nil {
				return err
			}

			return c.Close()
		}

		return nil
	})
	var errno unix.Errno
	if errors.As(err, &errno) { // Docker's words are the kernel's alone
		if owner != "" {
			return fmt.Errorf("%w: %s has it", errno, owner)
		}

		return errno
	}

	return err
}
