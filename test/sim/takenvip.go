package sim

import (
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/network"
)

// addressOwner returns the ID of the record that must own the claims of a task's addresses on a network.
func addressOwner(snap *store.Snapshot, t *cluster.Task, networkID string) string {
	ingress, hasIngress := snap.IngressNetwork()
	isIngress := hasIngress && ingress.ID == networkID
	if t.TakesVIP && !isIngress {
		return t.ServiceID
	}
	return t.ID
}

// takeTurnsWithVIP reports whether two tasks may have one address in their records: they are of one replica, and at
// most one of them is allowed to run.
func takeTurnsWithVIP(a, b *cluster.Task) bool {
	bothMayRun := a.DesiredState == swarm.TaskStateRunning && b.DesiredState == swarm.TaskStateRunning
	return a.TakesVIP && b.TakesVIP && a.SlotClaim() == b.SlotClaim() && !bothMayRun
}

// hasLostVIP reports whether a container was left on a lost node, while its replica has been recovered elsewhere.
func (w *world) hasLostVIP(task *localTask) bool {
	t := taskOf(w.snapshot(), task.id)
	return t != nil && t.TakesVIP && t.Data == cluster.DataSuperseded
}

// checkTakenVIPs checks that every replica which may run has its service's address, and gets the packets for it.
func (w *world) checkTakenVIPs(snap *store.Snapshot) {
	if !w.opts.Compose {
		return
	}

	in := network.Input{
		Services: slices.Collect(store.List[*cluster.Service](snap)),
		Tasks:    slices.Collect(snap.AttachedTasks()),
	}
	for n := range store.List[*cluster.Node](snap) {
		n = cluster.ShallowCopy(n)
		n.DataPathAddr = netip.MustParseAddr("192.0.2.1") // only nodes with an address take part in a network
		in.Nodes = append(in.Nodes, n)
	}
	overlays := network.DeriveOverlays(in, slices.Collect(store.List[*cluster.Network](snap)))

	for _, t := range in.Tasks {
		if !t.TakesVIP || t.DesiredState != swarm.TaskStateRunning || !snap.MayBeRunning(t) {
			continue
		}

		w.stats.TakenVIPs++
		o, addr := overlays[0], t.Address(overlayID)
		own := network.Endpoint{Addr: addr, Addr6: t.Address6(overlayID), NodeID: t.NodeID}
		isTranslated := slices.ContainsFunc(o.VIPs, func(v network.VIP) bool { return v.Addr == addr })
		if isTranslated || !slices.Contains(o.Endpoints, own) {
			w.failf("address %s does not lead to task %s: endpoints %v, VIPs %v", addr, t.ID, o.Endpoints, o.VIPs)
		}
	}
}
