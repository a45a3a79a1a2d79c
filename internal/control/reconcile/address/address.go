// Package address is the planner that allocates addresses and ports: a task's addresses on the routing mesh and its
// networks, a node's index and mesh address, and a service's VIPs and dynamic published ports.
//
// Each allocation is stored as a claim, a record whose creation fails if the value is taken. Addresses and node
// indexes are freed in two steps: the claim is marked as released, and deleted once every ready node has applied a
// network state without it. Likewise, a task that should stop is first drained: it keeps running until no node routes
// new connections to it; see [cluster.Task.Draining].
//
// The planner writes those claims and the endpoints of services, and moves tasks that need an address from new to
// pending. It never programs the kernel or chooses nodes.
package address

import (
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
)

// The planner's keys. All new tasks share one key, as do all nodes, so that a plan sees its own allocations.
const (
	keyTasks    reconcile.Key = "tasks"    // all new tasks
	keyNodes    reconcile.Key = "nodes"    // all nodes without an index or a mesh address
	keyReleased reconcile.Key = "released" // all released claims
	// KeyDraining covers all draining tasks. Pass it to [reconcile.Runner.Poke] whenever a node applies a newer
	// network version, because that causes no store event.
	KeyDraining reconcile.Key = "held"

	serviceKeyPrefix reconcile.Key = "service/" // followed by a service ID: plans its endpoint
	claimKeyPrefix   reconcile.Key = "claim/"   // followed by a claim ID: releases the claim if it is unused
)

// releasePollInterval is how often released claims are checked. The nodes' progress causes no store event.
const releasePollInterval = 500 * time.Millisecond

// Planner plans addresses and ports.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name implements [reconcile.Planner].
func (Planner) Name() string { return "address" }

// Keys returns the keys for the allocations that an event requires and the claims that it may have freed.
func (Planner) Keys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	switch e.Kind {
	case cluster.KindTask:
		return taskKeys(e)
	case cluster.KindNode:
		return nodeKeys(snap, e)
	case cluster.KindService:
		return serviceKeys(snap, e)
	case cluster.KindNetwork:
		if e.New == nil {
			return claimKeys(snap, "addr/"+e.ID+"/")
		}

		return []reconcile.Key{keyNodes, keyTasks}
	case cluster.KindClaim:
		if !needsDeferredRelease(e.ID) {
			return nil
		}

		c, ok := e.New.(*cluster.Claim)
		switch {
		case !ok && suitsNodes(snap, e.ID): // deleted: a node or task may be waiting for the value
			return []reconcile.Key{keyNodes, keyTasks}
		case !ok:
			return []reconcile.Key{keyTasks}
		case c.ReleasedAt != 0:
			return []reconcile.Key{keyReleased}
		}

		return []reconcile.Key{claimKeyPrefix + reconcile.Key(e.ID)} // its owner may have been deleted concurrently
	}

	return nil
}

func serviceKeys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	old, _ := e.Old.(*cluster.Service)
	s, _ := e.New.(*cluster.Service)
	var keys []reconcile.Key
	if s != nil {
		keys = append(keys, serviceKeyPrefix+reconcile.Key(e.ID))
	}

	if old == nil {
		return keys
	}

	if awaitsVIP(snap, e.ID) {
		keys = append(keys, keyTasks)
	}

	for _, v := range old.Endpoint.VirtualIPs {
		if s == nil || !slices.Contains(s.Endpoint.VirtualIPs, v) {
			keys = append(keys, claimKeyPrefix+reconcile.Key(cluster.ClaimAddr(v.NetworkID, v.Addr.Addr())))
		}
	}

	if s == nil {
		for _, p := range old.Endpoint.Ports {
			keys = append(keys, claimKeyPrefix+reconcile.Key(cluster.ClaimPort(string(p.Protocol), p.PublishedPort)))
		}
	}

	return keys
}

func taskKeys(e store.Event) []reconcile.Key {
	old, _ := e.Old.(*cluster.Task)
	t, _ := e.New.(*cluster.Task)
	var keys []reconcile.Key
	if t != nil && needsAllocation(t) && (old == nil || !needsAllocation(old)) {
		keys = append(keys, keyTasks)
	}

	if t != nil && t.Draining() && (old == nil || !old.Draining()) {
		keys = append(keys, KeyDraining)
	}

	if old != nil && (t == nil || t.Ended() && !old.Ended()) {
		for _, a := range old.NetworksAttachments {
			for _, p := range a.Addresses {
				keys = append(keys, claimKeyPrefix+reconcile.Key(cluster.ClaimAddr(a.Network.ID, p.Addr())))
			}
		}
	}

	return keys
}

func nodeKeys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	if n, ok := e.New.(*cluster.Node); ok {
		if n.Index == 0 || !n.IngressAddr.IsValid() {
			return []reconcile.Key{keyNodes}
		}

		return nil
	}

	old := e.Old.(*cluster.Node)
	keys := []reconcile.Key{claimKeyPrefix + reconcile.Key(cluster.ClaimNodeIndex(old.Index))}
	if ingress, ok := snap.IngressNetwork(); ok { // the claims on an earlier one were released with it
		keys = append(keys, claimKeyPrefix+reconcile.Key(cluster.ClaimAddr(ingress.ID, old.IngressAddr)))
	}

	return append(keys, keyReleased) // the node may have been the last to hold a value
}

// suitsNodes reports whether a claim is on a value that a node can be given: an index or a mesh address.
func suitsNodes(snap *store.Snapshot, id string) bool {
	rest, isAddr := strings.CutPrefix(id, "addr/")
	networkID, _, _ := strings.Cut(rest, "/")
	n, ok := store.Get[*cluster.Network](snap, networkID)
	return !isAddr || ok && n.Spec.Ingress
}

// claimKeys returns the keys of the claims whose IDs begin with prefix.
func claimKeys(snap *store.Snapshot, prefix string) (keys []reconcile.Key) {
	for c := range store.ListPrefix[*cluster.Claim](snap, prefix) {
		keys = append(keys, claimKeyPrefix+reconcile.Key(c.ID))
	}
	return keys
}

// needsDeferredRelease reports whether a claim may be deleted only after all nodes have dropped its value.
func needsDeferredRelease(id string) bool {
	return strings.HasPrefix(id, "addr/") || strings.HasPrefix(id, "index/")
}

// AllKeys returns the shared keys and one for each service and claim.
func (Planner) AllKeys(snap *store.Snapshot) []reconcile.Key {
	keys := []reconcile.Key{keyNodes, keyTasks, keyReleased, KeyDraining}
	for s := range store.List[*cluster.Service](snap) {
		keys = append(keys, serviceKeyPrefix+reconcile.Key(s.ID))
	}

	for _, prefix := range []string{"addr/", "index/", "port/"} {
		keys = append(keys, claimKeys(snap, prefix)...)
	}

	return keys
}

// Plan implements [reconcile.Planner].
func (Planner) Plan(snap *store.Snapshot, key reconcile.Key, env reconcile.Env) reconcile.Plan {
	switch key {
	case keyTasks:
		return planTasks(snap, env)
	case keyNodes:
		return planNodes(snap)
	case keyReleased:
		return planReleased(snap, env)
	case KeyDraining:
		return planDraining(snap, env)
	}

	if id, ok := strings.CutPrefix(string(key), string(serviceKeyPrefix)); ok {
		return planService(snap, id, env)
	}
	if id, ok := strings.CutPrefix(string(key), string(claimKeyPrefix)); ok {
		return planClaim(snap, id)
	}

	return reconcile.Plan{}
}
