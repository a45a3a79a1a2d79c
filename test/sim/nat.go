package sim

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/network"
)

// natServers is the number of nodes that are not behind NAT. The last is a worker, and the others are managers.
const natServers = 4

// natWorld is the network of a run with [Options].NAT.
type natWorld struct {
	homes   map[string]byte    // by the ID of a node behind NAT
	routers [3]byte            // the end of each home's public address, which two may share, as with a carrier's NAT
	blocked map[[2]string]bool // pairs of nodes between which UDP is lost, also after the other faults have ended
}

// placeNode makes a new node a server, or puts it into a home.
func (w *world) placeNode(n *cluster.Node) {
	n.Encryption.Key = "key of " + n.ID
	n.DataPathAddr = netip.AddrFrom4([4]byte{198, 51, 100, byte(len(w.agents))})

	switch {
	case len(w.agents) < natServers-1:
		n.Spec.Role = swarm.NodeRoleManager
	case len(w.agents) >= natServers:
		w.nat.homes[n.ID] = byte(w.rng.IntN(len(w.nat.routers)))
		n.Uplink.NAT.Inner = netip.AddrFrom4([4]byte{192, 168, 1, byte(w.rng.IntN(4))})
	}
}

// disturbNAT gives a home another address, or blocks or frees a pair's UDP.
func (w *world) disturbNAT() {
	agents := w.sortedAgents()
	a, b := agents[w.rng.IntN(len(agents))].id, agents[w.rng.IntN(len(agents))].id
	if home, ok := w.nat.homes[a]; ok && w.rng.IntN(3) == 0 {
		w.nat.routers[home] = byte(w.rng.IntN(4))
		w.tracef("the router of %s has a new address", a)
		return
	}

	pair := [2]string{min(a, b), max(a, b)}
	w.nat.blocked[pair] = !w.nat.blocked[pair]
	w.tracef("UDP between %s and %s is blocked: %v", a, b, w.nat.blocked[pair])
}

// passes reports whether a node in a home exchanges packets with another node, without a relay.
func (w *world) passes(from, to string) bool {
	home, isInHome := w.nat.homes[to]
	isAlive := w.agents[to] != nil && w.agents[to].alive
	return isAlive && !w.nat.blocked[[2]string{min(from, to), max(from, to)}] && (!isInHome || home == w.nat.homes[from])
}

// reportNAT records the router's address of a node in a home, and who answers it.
func (w *world) reportNAT(id string) {
	home, isInHome := w.nat.homes[id]
	if !isInHome {
		return
	}

	var reached []string
	for _, other := range w.sortedAgents() {
		if w.passes(id, other.id) {
			reached = append(reached, other.id)
		}
	}

	w.update("", func(tx *store.Tx) error {
		if old, ok := tx.Node(id); ok {
			n := old.Clone().(*cluster.Node)
			n.Uplink.NAT.Outer = netip.AddrFrom4([4]byte{203, 0, 113, w.nat.routers[home]})
			n.Uplink.NAT.Reaches = cluster.NewNodeSet(reached...)
			if n.Uplink != old.Uplink {
				tx.Write(store.PutState(n))
			}
		}
		return nil
	})
}

// checkWays fails unless both nodes of each pair choose one relay, which is a manager that is not down. It describes a
// pair whose way loses packets although a manager could carry them, or returns "".
func (w *world) checkWays() (broken string) {
	snap := w.snapshot()
	nodes := slices.Collect(store.List[*cluster.Node](snap))
	ingress, _ := store.Get[*cluster.Network](snap, ingressID)
	ingress = ingress.Clone().(*cluster.Network)
	ingress.DriverState.Options = map[string]string{cluster.OptionVNI: "4096", "encrypted": "true"}

	mesh := network.Derive(network.Input{Nodes: nodes, Network: ingress})
	relays := mesh.Relays()
	inHomes := slices.DeleteFunc(mesh.Nodes, func(n network.Node) bool { return !n.IsBehindNAT() || w.isDead(n.ID) })
	for i, a := range inHomes {
		for _, b := range inHomes[:i] {
			via := relays.Between(a, b)
			if back := relays.Between(b, a); back != via {
				w.failf("%s sends to %s through %q, which answers through %q", a.ID, b.ID, via, back)
			}

			carries := func(n *cluster.Node) bool {
				return n.Spec.Role == swarm.NodeRoleManager && w.passes(a.ID, n.ID) && w.passes(b.ID, n.ID)
			}
			works := w.passes(a.ID, b.ID)
			if relay, ok := snap.Node(via); ok {
				if relay.Spec.Role != swarm.NodeRoleManager || relay.Status.State == swarm.NodeStateDown {
					w.failf("the relay %s is a %s, and %s", via, relay.Spec.Role, relay.Status.State)
				}

				w.stats.Relayed++
				works = carries(relay)
			}

			if !works && slices.ContainsFunc(nodes, carries) {
				broken = fmt.Sprintf("%s does not reach %s through %q", a.ID, b.ID, via)
			}
		}
	}

	return broken
}
