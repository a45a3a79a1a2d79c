package idle

import (
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster/sleep"
)

// Stacks that start together share the CPUs, and are all ready late. If many are asked for at once, that is after each
// request has given up. So they take turns, and the first visitors get their pages.
const (
	// minTurns is how many stacks may start on a node at once, unless it has more CPUs. A start also waits for the disk.
	minTurns = 2
	// maxTurnTime keeps a stack that starts slowly, or hangs, from holding the others up.
	maxTurnTime = 10 * time.Second
)

// countTurns returns, by node, how many waking stacks are having their turn there.
func (b *planBuilder) countTurns() map[string]int {
	turns := map[string]int{}
	for _, s := range b.stacks {
		isStarting := map[string]bool{}
		for _, svc := range s.sleepers {
			if !svc.Sleep.Is(sleep.Waking) || b.env.Now.Sub(svc.Sleep.Since) >= maxTurnTime {
				continue
			}
			for _, t := range b.listStarting(svc) {
				isStarting[t.NodeID] = true
			}
		}

		for id := range isStarting {
			turns[id]++
		}
	}
	return turns
}

// hasFreeTurns reports whether one more stack may start on each of the nodes.
func (b *planBuilder) hasFreeTurns(nodes []string, turns map[string]int) bool {
	return !slices.ContainsFunc(nodes, func(id string) bool {
		n, exists := b.snap.Node(id)
		return exists && turns[id] >= max(minTurns, int(n.Description.Resources.NanoCPUs/1e9))
	})
}
