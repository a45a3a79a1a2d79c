package agent

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/dispatch/protocol"
	"shoal.dev/shoal/internal/network"
)

const (
	// probeInterval is how often other nodes are looked at while nobody else does, answerTimeout bounds the answer.
	probeInterval = 2 * time.Second
	probeTimeout  = time.Second
	// maxMissedProbes is how many looks in a row a node does not answer before nothing new is sent to it.
	maxMissedProbes = 2
	// maxConcurrentProbes is how many nodes are looked at together.
	maxConcurrentProbes = 64
)

// trustLeader says until when the swarm's leader is trusted to notice dead nodes: for three heartbeats after one that was taken.
func (a *Agent) trustLeader(period time.Duration) {
	until := time.Now().Add(maxSilentPeriods * period)
	a.leaderTrustedUntil.Store(&until)
}

// watchPeers keeps new connections from the tasks of nodes that do not answer while the swarm has no leader, which would say
// so. A node is judged by a port that a task of it publishes, over the way that clients' packets take; whoever refuses lives.
func (a *Agent) watchPeers(ctx context.Context) error {
	a.trustLeader(protocol.DefaultHeartbeat)

	tick := time.NewTicker(probeInterval)
	defer tick.Stop()

	missed := map[string]int{}
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}

		targets := a.applier.desiredState().Signs()
		if time.Now().Before(*a.leaderTrustedUntil.Load()) {
			// A new leader needs some heartbeats to notice who is dead; until then those that were stay so.
			maps.DeleteFunc(targets, func(node string, _ netip.AddrPort) bool { return missed[node] < maxMissedProbes })
		}

		maps.DeleteFunc(missed, func(node string, _ int) bool { return !targets[node].IsValid() })
		a.probePeers(ctx, targets, missed)

		unreachable := map[string]bool{}
		for node, n := range missed {
			if n >= maxMissedProbes {
				unreachable[node] = true
			}
		}

		if a.applier.avoidNodes(unreachable) && len(unreachable) > 0 {
			a.log.Warn("the swarm has no leader: new connections go to the nodes that answer",
				"node", a.cfg.NodeID, "without", slices.Sorted(maps.Keys(unreachable)))
		}
	}
}

// probePeers counts for each node how often in a row it did not answer.
func (a *Agent) probePeers(ctx context.Context, targets map[string]netip.AddrPort, missed map[string]int) {
	var mu sync.Mutex
	var probes errgroup.Group
	probes.SetLimit(maxConcurrentProbes)

	for node, addr := range targets {
		probes.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, probeTimeout)
			defer cancel()
			reachable := a.cfg.Host.Reachable(ctx, addr)

			mu.Lock()
			defer mu.Unlock()
			missed[node]++
			if reachable {
				delete(missed, node)
			}

			return nil
		})
	}

	_ = probes.Wait() // they return none
}

// desiredState is what the kernel is to be brought to.
func (n *networkApplier) desiredState() network.Desired {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.desired
}

// avoidNodes leaves the tasks of some nodes out from now on, and says whether those are others than before.
func (n *networkApplier) avoidNodes(unreachable map[string]bool) bool {
	n.mu.Lock()
	defer n.mu.Unlock()

	same := len(unreachable) == len(n.unreachable)
	for node := range unreachable {
		same = same && n.unreachable[node]
	}

	if same {
		return false
	}

	n.unreachable = unreachable
	n.dirty = true
	select {
	case n.wake <- struct{}{}:
	default:
	}

	return true
}
