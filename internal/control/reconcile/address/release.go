package address

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/lib/order"
)

// planClaim releases a claim if it is unused.
func planClaim(snap *store.Snapshot, id string) reconcile.Plan {
	c, ok := store.Get[*cluster.Claim](snap, id)
	if !ok || c.ReleasedAt != 0 || inUse(snap, c) {
		return reconcile.Plan{}
	}
	return reconcile.Plan{Groups: []store.Group{releaseClaim(snap, c)}}
}

// releaseClaim marks a claim as released, or deletes it if the nodes need not be waited for.
func releaseClaim(snap *store.Snapshot, c *cluster.Claim) store.Group {
	if !needsDeferredRelease(c.ID) {
		return store.Group{Why: "its owner is gone", Changes: []store.Change{store.Delete(c)}}
	}

	n := c.Clone().(*cluster.Claim)
	// The value is unused in this snapshot, so a node that has applied this version has dropped it. For a terminated
	// task, the version at which it terminated is enough.
	n.ReleasedAt = snap.Index()
	if t, ok := store.Get[*cluster.Task](snap, c.Owner); ok && t.Ended() {
		n.ReleasedAt = t.StateVersion
	}

	return store.Group{Why: "its owner no longer uses it", Changes: []store.Change{store.PutSpec(n)}}
}

// inUse reports whether the claim's owner still uses the claimed value.
func inUse(snap *store.Snapshot, c *cluster.Claim) bool {
	kind, rest, _ := strings.Cut(c.ID, "/")
	switch kind {
	case "port":
		_, ok := store.Get[*cluster.Service](snap, c.Owner)
		return ok || c.Owner == cluster.EdgeOwner || c.Owner == cluster.ConsoleOwner
	case "index":
		n, ok := store.Get[*cluster.Node](snap, c.Owner)
		return ok && cluster.ClaimNodeIndex(n.Index) == c.ID
	case "addr":
		network, text, _ := strings.Cut(rest, "/")
		addr, err := netip.ParseAddr(text)
		if err != nil {
			return true // leave an unrecognized claim alone
		}
		if _, ok := store.Get[*cluster.Network](snap, network); !ok {
			return false
		}
		if c.Owner == network { // reserved by the network itself
			return true
		}
		if t, ok := store.Get[*cluster.Task](snap, c.Owner); ok {
			return usesAddress(t, network, addr)
		}
		if isTakenByTask(snap, c.Owner, network, addr) {
			return true
		}
		if s, ok := store.Get[*cluster.Service](snap, c.Owner); ok {
			return slices.ContainsFunc(s.Endpoint.VirtualIPs, func(v swarm.EndpointVirtualIP) bool {
				return v.NetworkID == network && v.Addr.Addr() == addr
			})
		}

		n, ok := store.Get[*cluster.Node](snap, c.Owner)
		return ok && n.IngressAddr == addr
	}

	return true
}

// planReleased deletes the released claims that all ready nodes have dropped.
func planReleased(snap *store.Snapshot, env reconcile.Env) reconcile.Plan {
	var plan reconcile.Plan
	var applied uint64
	computed := false
	for c := range snap.ReleasedClaims() {
		if !needsDeferredRelease(c.ID) {
			continue
		}

		if !computed {
			computed = true
			applied = minAppliedVersion(snap, env, true)
		}

		if applied >= c.ReleasedAt {
			plan.Groups = append(plan.Groups, store.Group{
				Why:     "no node holds it any more",
				Changes: []store.Change{store.Delete(c)},
			})
		} else {
			plan.ReplanAt = env.Now.Add(releasePollInterval)
		}
	}

	return plan
}

// rejoinWindow is how long after its last heartbeat a down node still delays the reuse of addresses. It may be
// reconnecting, with stale routes, and about to become ready.
const rejoinWindow = time.Minute

// minAppliedVersion returns the lowest network version applied by any ready node and, optionally, by any node that is
// stopped or was heard within rejoinWindow. One that was away for longer receives the full state before it takes part.
func minAppliedVersion(snap *store.Snapshot, env reconcile.Env, includeRejoining bool) uint64 {
	lowest := snap.Index()
	for n := range store.List[*cluster.Node](snap) {
		wait := n.Status.State == swarm.NodeStateReady || includeRejoining && n.IsStopped()
		if at, ok := env.Observed.LastHeard(n.ID); includeRejoining && ok && env.Now.Sub(at) < rejoinWindow {
			wait = true
		}

		if wait {
			lowest = min(lowest, env.Observed.Applied(n.ID))
		}
	}

	return lowest
}

// drainTimeout limits how long a stopping task keeps running for connections that nodes may still send to it. A
// lagging node must not keep a service from stopping.
const drainTimeout = 3 * time.Second

// findBusyTasks returns the IDs of the tasks with which the edge of a ready node still has open requests.
func findBusyTasks(snap *store.Snapshot, env reconcile.Env) map[string]bool {
	observer, ok := env.Observed.(reconcile.RequestObserver)
	if !ok {
		return nil
	}

	busy := map[string]bool{}
	for n := range store.List[*cluster.Node](snap) {
		if n.Status.State != swarm.NodeStateReady {
			continue
		}

		for _, id := range observer.BusyTasks(n.ID) {
			busy[id] = true
		}
	}

	return busy
}

// planDraining lets draining tasks stop once no ready node routes connections to them, and their requests through the
// edge have ended.
func planDraining(snap *store.Snapshot, env reconcile.Env) reconcile.Plan {
	var plan reconcile.Plan
	var applied uint64
	var busy map[string]bool
	computed := false
	for t := range snap.DrainingTasks() {
		if !computed {
			computed = true
			applied = minAppliedVersion(snap, env, false)
			busy = findBusyTasks(snap, env) // second, so that it covers what the applied versions have removed
		}

		// The task left the mesh when its desired state changed, which set UpdatedAt and Version.
		var wait time.Duration
		if applied < t.Version.Index {
			wait = drainTimeout
		}
		if busy[t.ID] {
			wait = max(wait, t.StopGracePeriod())
		}

		deadline := t.UpdatedAt.Add(wait)
		if wait > 0 && env.Now.Before(deadline) {
			plan.ReplanAt = order.Earliest(plan.ReplanAt, deadline)

			continue
		}

		n := cluster.ShallowCopy(t)
		n.Released = true
		plan.Groups = append(plan.Groups, store.Group{
			Why:     "no node sends it connections any more",
			Changes: []store.Change{store.PutSpec(n)},
		})
	}

	return plan
}
