package address

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
)

// needsAllocation reports whether the task is waiting for this planner.
func needsAllocation(t *cluster.Task) bool {
	return t.Status.State == swarm.TaskStateNew && t.WantsToRun()
}

// planTasks allocates the addresses of all new tasks and moves them to pending.
func planTasks(snap *store.Snapshot, env reconcile.Env) reconcile.Plan {
	var plan reconcile.Plan
	a := &allocator{snap: snap, onMesh: map[string]bool{}, pools: map[string][]*pool{}}
	for t := range env.WaitingTasks(snap, swarm.TaskStateNew) {
		if !needsAllocation(t) {
			continue
		}

		if g := a.allocateTask(t, env); len(g.Changes) > 0 {
			plan.Groups = append(plan.Groups, g)
		}
	}

	return plan
}

// allocator allocates addresses during one plan.
type allocator struct {
	snap     *store.Snapshot
	onMesh   map[string]bool    // by service ID
	pools    map[string][]*pool // by network ID
	freeSoon bool               // the last requested address is not available yet, but about to be
}

// allocateTask plans all of a task's addresses. If one is unavailable, it claims none and notes the problem.
func (a *allocator) allocateTask(t *cluster.Task, env reconcile.Env) store.Group {
	a.freeSoon = false
	c := cluster.ShallowCopy(t)
	pending := swarm.TaskStatus{State: swarm.TaskStatePending, Message: "pending task scheduling", Timestamp: env.Now}
	if t.IsAttachment() { // a standalone container needs only the address
		pending.State, pending.Message = swarm.TaskStateRunning, "attached"
	}

	networks, problem := a.requiredNetworks(t)
	if problem == "" && len(networks) == 0 {
		c.Status = pending
		return store.Group{Why: "needs no address", Changes: []store.Change{store.PutState(c)}}
	}

	var claims []store.Change
	var allocated []string
	for _, n := range networks {
		addrs, changes, why := a.claimAddrs(t, n)
		if why != "" {
			problem = why
			break
		}

		claims = append(claims, changes...)
		c.NetworksAttachments = append(slices.Clip(c.NetworksAttachments), swarm.NetworkAttachment{
			Network:   swarm.Network{ID: n.ID},
			Addresses: addrs,
		})
		for _, p := range addrs {
			allocated = append(allocated, p.Addr().String())
		}
	}

	if problem != "" {
		if t.Status.Err == problem || a.freeSoon {
			return store.Group{}
		}

		c = cluster.ShallowCopy(t)
		c.Status.Err, c.Status.Timestamp = problem, env.Now
		return store.Group{Why: problem, Changes: []store.Change{store.PutState(c)}}
	}

	c.SetStatus(pending, env.Now)
	return store.Group{
		Why:     "gets address " + strings.Join(allocated, ", "),
		Changes: append([]store.Change{store.PutBoth(c)}, claims...),
	}
}

// claimAddrs returns a task's addresses on one network, and the changes that claim them.
func (a *allocator) claimAddrs(
	t *cluster.Task,
	n *cluster.Network,
) (addrs []netip.Prefix, claims []store.Change, problem string) {
	if svc := a.findVIPOwner(t, n); svc != nil {
		return a.takeVIPs(svc, n.ID)
	}

	fixed := findFixedAddress(t, n.ID)
	addrs, problem = a.allocateAddrs(n, t.ID, cmp.Or(fixed, t.Asked), t.Asked6)
	if problem != "" {
		return nil, nil, cmp.Or(a.explainTaken(n.ID, fixed), problem)
	}

	for _, p := range addrs {
		claims = append(claims, store.Create(&cluster.Claim{
			ID:        cluster.ClaimAddr(n.ID, p.Addr()),
			Owner:     t.ID,
			OwnerName: t.Name(),
		}))
	}
	return addrs, claims, ""
}

// requiredNetworks returns the networks on which the task needs an address, the routing mesh first.
func (a *allocator) requiredNetworks(t *cluster.Task) (list []*cluster.Network, problem string) {
	if !t.IsSide() && a.needsMesh(t.ServiceID) {
		n, ok := a.snap.IngressNetwork()
		if !ok {
			return nil, "service needs ingress network, but no ingress network is present"
		}

		list = append(list, n)
	}

	for _, id := range cluster.SwarmNetworkIDs(&t.Spec) {
		n, ok := store.Get[*cluster.Network](a.snap, id)
		if !ok {
			return nil, "network " + id + " no longer exists: update the service to use another one"
		}

		list = append(list, n)
	}

	return list, ""
}

func (a *allocator) needsMesh(serviceID string) bool {
	v, ok := a.onMesh[serviceID]
	if !ok {
		svc, found := store.Get[*cluster.Service](a.snap, serviceID)
		v = found && a.snap.NeedsMesh(svc)
		a.onMesh[serviceID] = v
	}
	return v
}

// allocateAddrs allocates one address per family of the network for a task's ID or a service's name, IPv4 first. It
// uses requested4 and requested6 if they are valid.
func (a *allocator) allocateAddrs(
	n *cluster.Network,
	owner string,
	requested4, requested6 netip.Addr,
) (allocated []netip.Prefix, problem string) {
	pools, ok := a.pools[n.ID]
	if !ok {
		pools = newPools(a.snap, n)
		a.pools[n.ID] = pools
	}

	families := []netip.Addr{requested4, requested6}
	if n.Spec.Ingress { // on the mesh, the IPv6 address is derived from the IPv4 address
		families = families[:1]
	}

	for i, requested := range families {
		bits := []int{32, 128}[i] // the family's address length
		var familyPools []*pool
		for _, p := range pools {
			if p.prefix.Addr().BitLen() == bits {
				familyPools = append(familyPools, p)
			}
		}

		if len(familyPools) == 0 {
			if requested.IsValid() {
				return nil, fmt.Sprintf("no configured subnet contains IP address %s", requested)
			}

			continue
		}

		if requested.IsValid() {
			// If no pool contains the address, the first one reports the error.
			match := slices.IndexFunc(familyPools, func(p *pool) bool { return p.prefix.Contains(requested) })
			p := familyPools[max(0, match)]
			problem, a.freeSoon = p.allocateExact(requested)
			if problem != "" {
				return nil, problem
			}

			allocated = append(allocated, netip.PrefixFrom(requested, p.prefix.Bits()))
			continue
		}

		p, addr := allocateFromAny(familyPools, owner)
		if p == nil {
			return nil, fmt.Sprintf("could not find an available IP in subnet %s of network %s",
				joinPrefixes(familyPools), n.Spec.Name)
		}

		allocated = append(allocated, netip.PrefixFrom(addr, p.prefix.Bits()))
	}

	if len(allocated) == 0 {
		return nil, fmt.Sprintf("network %s has no subnet to take an address from", n.Spec.Name)
	}

	return allocated, ""
}

// allocateFromAny allocates an address from the first pool that is not full.
func allocateFromAny(pools []*pool, owner string) (*pool, netip.Addr) {
	for _, p := range pools {
		if addr, ok := p.allocateFrom(p.firstChoice(owner)); ok {
			return p, addr
		}
	}
	return nil, netip.Addr{}
}

func joinPrefixes(pools []*pool) string {
	var out []string
	for _, p := range pools {
		out = append(out, p.prefix.String())
	}
	return strings.Join(out, ", ")
}

// planNodes gives each node that lacks them the lowest free index and mesh address.
func planNodes(snap *store.Snapshot) reconcile.Plan {
	var plan reconcile.Plan
	var p *pool
	ingress, ok := snap.IngressNetwork()
	if ok {
		p = newIPv4Pool(snap, ingress)
	}

	index := uint32(1)
	offset := uint32(0)
	for n := range store.List[*cluster.Node](snap) {
		hasAddr := p == nil || hasMeshAddr(snap, ingress.ID, n)
		if n.Index != 0 && hasAddr {
			continue
		}

		c := n.Clone().(*cluster.Node)
		var claims []store.Change
		if c.Index == 0 {
			for ; index <= 65535; index++ {
				if _, ok := store.Get[*cluster.Claim](snap, cluster.ClaimNodeIndex(uint16(index))); !ok {
					break
				}
			}

			if index > 65535 {
				continue
			}

			c.Index = uint16(index)
			index++
			claims = append(claims, store.Create(&cluster.Claim{
				ID:        cluster.ClaimNodeIndex(c.Index),
				Owner:     n.ID,
				OwnerName: n.Description.Hostname,
			}))
		}

		if !hasAddr {
			addr, ok := p.allocateFrom(offset)
			if ok {
				offset = p.offset(addr) + 1
				c.IngressAddr = addr
				claims = append(claims, store.Create(&cluster.Claim{
					ID:        cluster.ClaimAddr(ingress.ID, addr),
					Owner:     n.ID,
					OwnerName: n.Description.Hostname,
				}))
			}
		}

		if len(claims) > 0 {
			plan.Groups = append(plan.Groups, store.Group{
				Why:     "node gets its number and address",
				Changes: append(claims, store.PutSpec(c)),
			})
		}
	}

	return plan
}

// hasMeshAddr reports whether the node has an address on this ingress network, as opposed to a deleted one.
func hasMeshAddr(snap *store.Snapshot, networkID string, n *cluster.Node) bool {
	c, ok := store.Get[*cluster.Claim](snap, cluster.ClaimAddr(networkID, n.IngressAddr))
	return n.IngressAddr.IsValid() && ok && c.Owner == n.ID
}
