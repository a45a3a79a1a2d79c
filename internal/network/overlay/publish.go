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

// allocatePorts allocates the host ports that sb requests. If the request is unchanged, sb keeps its ports. The
// caller must hold sb.mu.
func (set *sandboxSet) allocatePorts(
	sb *sandbox,
	want []engine.PortRequest,
	meshPorts []network.Port,
	probe ports.Probe,
) error {
	want = sb.withHostBinding(want)
	// A port in routed mode has no host port, so a change of gateway mode requires a new allocation.
	modeChanged := func(p engine.PublishedPort) bool {
		return (p.HostPort == 0) != sb.isRouted(network.FamilyOf(p.HostIP))
	}
	if slices.Equal(sb.RequestedPorts, want) && !slices.ContainsFunc(sb.Ports, modeChanged) {
		return nil
	}

	onHost, routed := sb.splitPorts(want)

	set.mu.Lock()
	set.ports.Release(sb.ID)
	wildcards := slices.DeleteFunc(ports.Wildcards(sb.toEngine()), func(a netip.Addr) bool {
		return sb.isRouted(network.FamilyOf(a))
	})
	holder := ports.Holder{ID: sb.ID, Name: sb.Name, Wildcards: wildcards}
	got, err := set.ports.Allocate(holder, onHost, meshPorts, probe)
	if err != nil {
		want, routed = nil, nil
	}

	sb.RequestedPorts = slices.Clone(want)
	sb.Ports = append(got, routed...)
	set.mu.Unlock()

	return errors.Join(err, sandboxFormat.Write(set.file(sb.ID), sb))
}

// isRouted reports whether sb's gateway for family f is in routed mode. Its ports are then reached at the container's
// own address instead of through a host port.
func (sb *sandbox) isRouted(f network.Family) bool {
	gateway := sb.gatewayEndpoint(f)
	return gateway != nil && gateway.net.Routed(f)
}

// splitPorts separates the requests that need a host port from the ports that are published in routed mode.
func (sb *sandbox) splitPorts(want []engine.PortRequest) (onHost []engine.PortRequest, routed []engine.PublishedPort) {
	for _, r := range want {
		natFamilies := 0
		for _, f := range network.Families {
			switch {
			case sb.gatewayEndpoint(f) == nil && !r.HostIP.IsValid(),
				r.HostIP.IsValid() && network.FamilyOf(r.HostIP) != f:
				// The request does not apply to this family.
			case sb.isRouted(f):
				routed = append(routed, engine.PublishedPort{Port: r.Port, HostIP: f.Unspecified()})
			default:
				natFamilies++
			}
		}

		if natFamilies > 0 {
			onHost = append(onHost, r)
		}
	}

	return onHost, routed
}

// directPorts returns, sorted, the published ports that are reachable at their container's own address.
func (set *sandboxSet) directPorts() []balance.DirectPort {
	set.mu.Lock()
	defer set.mu.Unlock()

	var list []balance.DirectPort
	for _, sb := range set.byID {
		for _, p := range sb.Ports {
			f := network.FamilyOf(p.HostIP)
			gateway := sb.gatewayEndpoint(f)
			if gateway != nil && (gateway.net.Routed(f) || len(gateway.net.TrustedInterfaces()) > 0) {
				list = append(list, balance.DirectPort{
					Protocol: string(p.Port.Proto()),
					Addr:     netip.AddrPortFrom(gateway.addr(f), p.Port.Num()),
				})
			}
		}
	}

	slices.SortFunc(list, func(a, b balance.DirectPort) int {
		return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), a.Addr.Compare(b.Addr))
	})
	return slices.Compact(list)
}

// withHostBinding fills in the network's default host address for requests that name none. Like Docker, it drops all
// requests if the container's gateway is not a bridge, as on internal, macvlan and ipvlan networks.
func (sb *sandbox) withHostBinding(want []engine.PortRequest) []engine.PortRequest {
	gateway := sb.gatewayEndpoint(network.IPv4)
	if ep := cmp.Or(gateway, sb.gatewayEndpoint(network.IPv6)); ep == nil || !ep.net.IsBridge() {
		return nil
	}
	if gateway == nil || !gateway.net.HostBinding().IsValid() {
		return want
	}

	want = slices.Clone(want)
	for i := range want {
		if !want[i].HostIP.IsValid() {
			want[i].HostIP = gateway.net.HostBinding()
		}
	}

	return want
}

// publishedPorts returns the host ports of all containers, sorted.
func (set *sandboxSet) publishedPorts() []balance.PublishedPort {
	set.mu.Lock()
	defer set.mu.Unlock()

	var list []balance.PublishedPort
	for _, sb := range set.byID {
		for _, p := range sb.Ports {
			f := network.FamilyOf(p.HostIP)
			gateway := sb.gatewayEndpoint(f)
			if gateway == nil || !gateway.net.IsBridge() || p.HostPort == 0 { // not reached through the host
				continue
			}

			list = append(list, balance.PublishedPort{
				Protocol: string(p.Port.Proto()),
				IP:       p.HostIP,
				Port:     p.HostPort,
				To:       netip.AddrPortFrom(gateway.addr(f), p.Port.Num()),
			})
		}
	}

	slices.SortFunc(list, func(a, b balance.PublishedPort) int {
		return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.Port, b.Port), a.IP.Compare(b.IP))
	})
	return list
}

// meshPorts returns the ports that services publish on the routing mesh.
func (k *Kernel) meshPorts() []network.Port {
	k.mu.Lock()
	defer k.mu.Unlock()

	if k.want == nil || k.want.Ingress == nil {
		return nil
	}
	return k.want.Ingress.Ports
}

// syncRules updates the host's ruleset after a change of local networks or published ports.
func (k *Kernel) syncRules(ctx context.Context) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.syncRulesLocked(ctx)
}

// syncRulesLocked does the work of syncRules. The caller must hold k.mu.
func (k *Kernel) syncRulesLocked(ctx context.Context) error {
	switch {
	case !k.bridgeSubnet.IsValid(): // Down was called
		return nil
	case k.appliedMesh != nil:
		return k.rules.Apply(ctx, k.desiredRules(k.appliedMesh))
	case k.want != nil:
		return k.reconcile(ctx)
	}

	// No Apply yet: leave the previous daemon's mesh untouched.
	hasMesh, err := k.rules.HasMesh()
	if err != nil {
		return err
	}
	if hasMesh {
		return k.rules.ApplyHostRules(ctx, k.desiredRules(&mesh{}))
	}

	return k.rules.Apply(ctx, k.desiredRules(&mesh{}))
}

// probeHostPort briefly binds a host port to check that no process uses it. It skips SCTP, which would need a kernel
// module.
func (k *Kernel) probeHostPort(protocol string, ip netip.Addr, port uint16) error {
	var owner string
	err := k.host.Do(func() (err error) {
		defer func() {
			if errors.Is(err, unix.EADDRINUSE) {
				owner, _ = sockets.Owner(protocol, ip, port)
			}
		}()

		addr := netip.AddrPortFrom(ip, port)
		version := "4"
		if ip.Is6() {
			version = "6" // does not bind the IPv4 port
		}

		switch protocol {
		case "tcp":
			l, err := net.ListenTCP("tcp"+version, net.TCPAddrFromAddrPort(addr))
			if err != nil {
				return err
			}

			return l.Close()
		case "udp":
			c, err := net.ListenUDP("udp"+version, net.UDPAddrFromAddrPort(addr))
			if err != nil {
				return err
			}

			return c.Close()
		}

		return nil
	})

	var errno unix.Errno
	if errors.As(err, &errno) { // like Docker, report the bare errno
		if owner != "" {
			return fmt.Errorf("%w: %s has it", errno, owner)
		}

		return errno
	}

	return err
}
