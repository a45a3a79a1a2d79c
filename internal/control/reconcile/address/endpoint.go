package address

import (
	"fmt"
	"hash/fnv"
	"net/netip"
	"slices"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
)

// The range of dynamically assigned published ports, as in Swarm.
const (
	firstPort = 30000
	lastPort  = 32767
)

// endpointRetryInterval is how often a service asks again for a VIP or a port. The event that frees one does not name
// the services that wait.
const endpointRetryInterval = 5 * time.Second

// namesakePatience is how long a new service waits for the VIP of a removed service with its name.
const namesakePatience = 3 * time.Second

// planService derives the service's endpoint from its spec, allocating dynamic ports and VIPs.
func planService(snap *store.Snapshot, id string, env reconcile.Env) reconcile.Plan {
	svc, ok := store.Get[*cluster.Service](snap, id)
	if !ok {
		return reconcile.Plan{}
	}

	if env.Now.Before(svc.CreatedAt.Add(namesakePatience)) && isVIPHeldByNamesake(snap, svc) {
		return reconcile.Plan{ReplanAt: env.Now.Add(releasePollInterval / 5)}
	}

	var spec swarm.EndpointSpec
	if svc.Spec.EndpointSpec != nil {
		spec = *svc.Spec.EndpointSpec
	}

	retry := reconcile.Plan{ReplanAt: env.Now.Add(endpointRetryInterval)}

	// A port that the spec names is not available to an entry that leaves the choice to the swarm.
	named := portSet(spec.Ports)
	previous := slices.DeleteFunc(slices.Clone(svc.Endpoint.Ports), func(p swarm.PortConfig) bool {
		return named[portKey(p)]
	})

	var ports []swarm.PortConfig
	var claims []store.Change
	var reserved map[cluster.HostPort]bool // ports to avoid; loaded on first use
	for _, p := range spec.Ports {
		p = withDefaults(p)
		if p.PublishedPort != 0 || p.PublishMode == swarm.PortConfigPublishModeHost {
			ports = append(ports, p)
			continue
		}

		// Keep a port that was assigned earlier.
		i := slices.IndexFunc(previous, func(prev swarm.PortConfig) bool {
			unassigned := prev
			unassigned.PublishedPort = 0
			if unassigned != p {
				return false
			}

			c, ok := store.Get[*cluster.Claim](snap, cluster.ClaimPort(string(prev.Protocol), prev.PublishedPort))
			return ok && c.Owner == svc.ID
		})
		if i >= 0 {
			ports = append(ports, previous[i])
			previous = slices.Delete(previous, i, i+1)
			continue
		}

		if reserved == nil {
			reserved = hostModePorts(snap)
		}

		port, ok := findFreePort(snap, svc.ID, p, reserved)
		if !ok {
			return retry
		}

		p.PublishedPort = port
		id := cluster.ClaimPort(string(p.Protocol), port)
		reserved[portKey(p)] = true
		claims = append(claims, store.Create(&cluster.Claim{ID: id, Owner: svc.ID, OwnerName: svc.Spec.Name}))
		ports = append(ports, p)
	}

	vips, vipClaims, problems := allocateVIPs(snap, svc, spec.Mode)
	claims = append(claims, vipClaims...)

	if len(problems) > 0 {
		return retry
	}
	if samePorts(svc.Endpoint, spec, ports) && slices.Equal(svc.Endpoint.VirtualIPs, vips) {
		return reconcile.Plan{}
	}

	c := svc.Clone().(*cluster.Service)
	c.Endpoint.Spec = spec
	c.Endpoint.Ports = ports
	c.Endpoint.VirtualIPs = vips
	changes := append(claims, store.PutState(c))

	// Free the ports that the service no longer publishes.
	published := portSet(ports)
	for _, prev := range svc.Endpoint.Ports {
		old, ok := store.Get[*cluster.Claim](snap, cluster.ClaimPort(string(prev.Protocol), prev.PublishedPort))
		if !published[portKey(prev)] && ok && old.Owner == svc.ID {
			changes = append(changes, store.Delete(old))
		}
	}

	return reconcile.Plan{Groups: []store.Group{{Why: "service gets its endpoint", Changes: changes}}}
}

// isVIPHeldByNamesake reports whether the address that a service would get is still claimed by a removed service with
// its name.
func isVIPHeldByNamesake(snap *store.Snapshot, svc *cluster.Service) bool {
	return len(svc.Endpoint.VirtualIPs) == 0 && slices.ContainsFunc(svc.NetworkIDs(), func(id string) bool {
		n, ok := store.Get[*cluster.Network](snap, id)
		return ok && slices.ContainsFunc(newPools(snap, n), func(p *pool) bool {
			c, ok := store.Get[*cluster.Claim](snap, cluster.ClaimAddr(id, p.addr(p.firstChoice(svc.Spec.Name))))
			return ok && c.OwnerName == svc.Spec.Name
		})
	})
}

// allocateVIPs returns one VIP per network and address family, keeping existing ones, and the claims for the new
// ones. A service in DNS round-robin mode has none. A VIP follows from the service's name, so that a proxy which has
// looked it up once still reaches the service after `down` and `up`.
//
// Docker's clients expect a VIP on the ingress network too. The mesh does not use it, so a service does without if
// that network is full.
func allocateVIPs(
	snap *store.Snapshot,
	svc *cluster.Service,
	mode swarm.ResolutionMode,
) (vips []swarm.EndpointVirtualIP, claims []store.Change, problems []string) {
	if mode == swarm.ResolutionModeDNSRR {
		return nil, nil, nil
	}

	networks := svc.NetworkIDs()
	if ingress, ok := snap.IngressNetwork(); ok && svc.PublishesOnMesh() {
		networks = append([]string{ingress.ID}, networks...)
	}

	a := &allocator{snap: snap, pools: map[string][]*pool{}}
	for _, id := range networks {
		n, ok := store.Get[*cluster.Network](snap, id)
		if !ok {
			continue // reported in the status of its tasks
		}

		hasVIP := false
		for _, v := range svc.Endpoint.VirtualIPs {
			if v.NetworkID == id {
				hasVIP = true
				vips = append(vips, v)
			}
		}

		if hasVIP {
			continue
		}

		addrs, problem := a.allocateAddrs(n, svc.Spec.Name, netip.Addr{}, netip.Addr{})
		if problem != "" && !n.Spec.Ingress {
			problems = append(problems, fmt.Sprintf("service %s: %s", svc.Spec.Name, problem))
			continue
		}

		for _, p := range addrs {
			vips = append(vips, swarm.EndpointVirtualIP{NetworkID: id, Addr: p})
			claims = append(claims, store.Create(&cluster.Claim{
				ID:        cluster.ClaimAddr(id, p.Addr()),
				Owner:     svc.ID,
				OwnerName: svc.Spec.Name,
			}))
		}
	}

	return vips, claims, problems
}

// withDefaults fills in Swarm's default protocol and publish mode.
func withDefaults(p swarm.PortConfig) swarm.PortConfig {
	if p.Protocol == "" {
		p.Protocol = network.TCP
	}
	if p.PublishMode == "" {
		p.PublishMode = swarm.PortConfigPublishModeIngress
	}
	return p
}

func samePorts(e swarm.Endpoint, spec swarm.EndpointSpec, ports []swarm.PortConfig) bool {
	return e.Spec.Mode == spec.Mode && slices.Equal(e.Spec.Ports, spec.Ports) && slices.Equal(e.Ports, ports)
}

// portKey returns the protocol and number under which p is published.
func portKey(p swarm.PortConfig) cluster.HostPort {
	return cluster.HostPort{Protocol: string(withDefaults(p).Protocol), Port: p.PublishedPort}
}

func portSet(ports []swarm.PortConfig) map[cluster.HostPort]bool {
	set := map[cluster.HostPort]bool{}
	for _, p := range ports {
		set[portKey(p)] = true
	}
	return set
}

// hostModePorts returns all fixed host-mode ports. They are not claimed, but the routing mesh must avoid them.
func hostModePorts(snap *store.Snapshot) map[cluster.HostPort]bool {
	taken := map[cluster.HostPort]bool{}
	for s := range snap.ServicesWithHostPorts() {
		for _, p := range cluster.FixedHostPorts(cluster.HostPorts(s.Spec.EndpointSpec)) {
			taken[p] = true
		}
	}
	return taken
}

// findFreePort finds an unused dynamic port. The search starts at a hash of the service and target port, so that
// services planned in the same round rarely collide.
func findFreePort(
	snap *store.Snapshot,
	serviceID string,
	p swarm.PortConfig,
	reserved map[cluster.HostPort]bool,
) (uint32, bool) {
	h := fnv.New32a()
	fmt.Fprintf(h, "%s/%s/%d", serviceID, p.Protocol, p.TargetPort)

	const n = lastPort - firstPort + 1
	start := h.Sum32() % n
	for i := range uint32(n) {
		port := firstPort + (start+i)%n
		if reserved[cluster.HostPort{Protocol: string(p.Protocol), Port: port}] {
			continue
		}
		if _, ok := store.Get[*cluster.Claim](snap, cluster.ClaimPort(string(p.Protocol), port)); !ok {
			return port, true
		}
	}

	return 0, false
}
