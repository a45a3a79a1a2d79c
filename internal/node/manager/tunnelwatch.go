package manager

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/monitor/tunnelcheck"
)

const (
	// tunnelRoundInterval is the time between rounds. A round tests the tunnels that have failed, and those of the
	// nodes that have joined or come back.
	tunnelRoundInterval = 10 * time.Second
	// tunnelSampleRounds is how many rounds pass between random samples of all other tunnels.
	tunnelSampleRounds = 6
	// maxJoinedNodes and maxFailedTunnels limit a round, whatever the swarm's size.
	maxJoinedNodes   = 120
	maxFailedTunnels = 32
)

// tunnelEnds holds the IDs of a tunnel's two nodes, the smaller first.
type tunnelEnds [2]string

func newTunnelEnds(a, b string) tunnelEnds { return tunnelEnds{min(a, b), max(a, b)} }

// tunnelWatcher keeps [cluster.Node.BrokenTunnel] up to date. A tunnel counts as broken once it has failed in two
// rounds in a row, so a node that is restarting or a short outage is not reported.
type tunnelWatcher struct {
	store *store.Store
	check func(ctx context.Context, pairs []tunnelcheck.Pair, wireGuard bool) []shoalapi.Tunnel

	rounds int
	// nodes holds the nodes that could take part in the last round, by ID.
	nodes map[string]tunnelcheck.Node
	// suspects holds the tunnels that have failed in the last round.
	suspects map[tunnelEnds]bool
}

// watchTunnels is the leader's job that tests the tunnels between nodes.
func (m *Manager) watchTunnels(ctx context.Context) {
	w := &tunnelWatcher{store: m.store, check: m.checkTunnelPairs}
	for m.cfg.HasTunnels && wait.Sleep(ctx, wait.UntilTick(time.Now(), tunnelRoundInterval)) == nil {
		if err := w.runRound(ctx); err != nil && ctx.Err() == nil {
			m.log.Warn("cannot record the state of the tunnels", "error", err)
		}
	}
}

// runRound tests some tunnels, and records what has changed.
func (w *tunnelWatcher) runRound(ctx context.Context) error {
	snap := w.store.Snapshot()
	if !snap.UpgradeIsFinished() {
		return nil
	}

	tunnels := w.chooseTunnels(snap)
	pairs := make([]tunnelcheck.Pair, len(tunnels))
	for i, ends := range tunnels {
		pairs[i] = tunnelcheck.Pair{From: w.nodes[ends[0]], To: w.nodes[ends[1]]}
	}

	suspects := map[tunnelEnds]bool{}
	faults := map[tunnelEnds]string{} // "" for a tunnel that works
	for i, t := range w.checkBothKinds(ctx, snap, pairs) {
		switch ends := tunnels[i]; t.Status {
		case shoalapi.TunnelUntested:
		case shoalapi.TunnelBroken:
			suspects[ends] = true
			if w.suspects[ends] {
				faults[ends] = describeTunnelFault(t)
			}
		default:
			faults[ends] = ""
		}
	}
	w.suspects = suspects

	_, err := w.store.Update(ctx, func(tx *store.Tx) error {
		w.record(tx, tunnels, faults)
		return nil
	})
	return err
}

// checkBothKinds returns the verdict on each pair's tunnel of the routing mesh, unless their WireGuard tunnel is broken.
// An encrypted network uses that one, on another port. Nodes that share no such network leave it untested.
func (w *tunnelWatcher) checkBothKinds(
	ctx context.Context, snap *store.Snapshot, pairs []tunnelcheck.Pair,
) []shoalapi.Tunnel {
	tunnels, hasEncrypted := w.check(ctx, pairs, false), false
	for n := range store.List[*cluster.Network](snap) {
		if n.Spec.Ingress && n.Encrypted() {
			return tunnels
		}
		hasEncrypted = hasEncrypted || n.Encrypted()
	}
	if !hasEncrypted {
		return tunnels
	}

	for i, t := range w.check(ctx, pairs, true) {
		if t.Status == shoalapi.TunnelBroken && tunnels[i].Status != shoalapi.TunnelBroken {
			tunnels[i] = t
		}
	}
	return tunnels
}

func describeTunnelFault(t shoalapi.Tunnel) string {
	if t.Remedy == "" {
		return t.Found
	}
	return t.Found + ": " + t.Remedy
}

// chooseTunnels returns the tunnels of the next round, and updates w.nodes. A sample has all tunnels of up to 11 nodes.
func (w *tunnelWatcher) chooseTunnels(snap *store.Snapshot) []tunnelEnds {
	all := slices.DeleteFunc(listTunnelNodes(snap, false), func(n tunnelcheck.Node) bool { return n.Obstacle != "" })

	var ids, names, joined []string
	before := w.nodes
	w.nodes = map[string]tunnelcheck.Node{}
	for _, n := range all {
		w.nodes[n.ID] = n
		ids, names = append(ids, n.ID), append(names, n.Name)
		if before[n.ID].Addr != n.Addr {
			joined = append(joined, n.ID)
		}
	}

	var failed []tunnelEnds
	for ends := range w.suspects {
		failed = append(failed, ends)
	}
	for n := range store.List[*cluster.Node](snap) {
		if peer := n.BrokenTunnel.Peer; peer != "" {
			failed = append(failed, newTunnelEnds(n.ID, peer))
		}
	}

	pairs := tunnelcheck.ChoosePairs(all, sample(joined, maxJoinedNodes), nil)
	if w.rounds++; w.rounds%tunnelSampleRounds == 0 {
		const size = tunnelcheck.MaxPeers + 1
		pairs = append(pairs, tunnelcheck.ChoosePairs(all, sample(ids, size), sample(names, size))...)
	}

	tunnels := sample(sortTunnels(slices.DeleteFunc(failed, w.lacksNode)), maxFailedTunnels)
	for _, p := range pairs {
		tunnels = append(tunnels, newTunnelEnds(p.From.ID, p.To.ID))
	}
	return sortTunnels(tunnels)
}

// lacksNode reports whether one of a tunnel's nodes is down or removed.
func (w *tunnelWatcher) lacksNode(ends tunnelEnds) bool {
	return w.nodes[ends[0]].ID == "" || w.nodes[ends[1]].ID == ""
}

// sortTunnels sorts tunnels in place, and returns them without repetitions.
func sortTunnels(tunnels []tunnelEnds) []tunnelEnds {
	slices.SortFunc(tunnels, func(a, b tunnelEnds) int { return slices.Compare(a[:], b[:]) })
	return slices.Compact(tunnels)
}

// sample shuffles items in place, and returns up to n of them.
func sample[T any](items []T, n int) []T {
	rand.Shuffle(len(items), func(i, j int) { items[i], items[j] = items[j], items[i] })
	return items[:min(n, len(items))]
}

// record writes the nodes whose broken tunnel has changed. A node keeps its tunnel while that stays broken.
func (w *tunnelWatcher) record(tx *store.Tx, tested []tunnelEnds, faults map[tunnelEnds]string) {
	found := map[string]cluster.BrokenTunnel{} // by node ID
	for _, ends := range tested {
		if fault := faults[ends]; fault != "" {
			found[ends[0]] = cluster.BrokenTunnel{Peer: ends[1], Fault: fault}
			found[ends[1]] = cluster.BrokenTunnel{Peer: ends[0], Fault: fault}
		}
	}

	for n := range store.List[*cluster.Node](tx.Before()) {
		broken := n.BrokenTunnel
		ends := newTunnelEnds(n.ID, broken.Peer)
		if fault, isKnown := faults[ends]; isKnown {
			broken.Fault = fault
		}
		if broken.Fault == "" || w.lacksNode(ends) {
			broken = found[n.ID]
		}

		if broken != n.BrokenTunnel {
			changed := n.Clone().(*cluster.Node)
			changed.BrokenTunnel = broken
			tx.Write(store.PutState(changed))
		}
	}
}
