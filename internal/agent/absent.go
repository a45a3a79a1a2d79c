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
	// lookEvery is how often other nodes are looked at while nobody else does, answerTimeout bounds the answer.
	lookEvery     = 2 * time.Second
	answerTimeout = time.Second
	// looksMissed is how many looks in a row a node does not answer before nothing new is sent to it.
	looksMissed = 2
	// looksAtOnce is how many nodes are looked at together.
	looksAtOnce = 64
)

// trust says until when the swarm's leader is trusted to notice dead nodes: for three heartbeats after one that was taken.
func (a *Agent) trust(period time.Duration) {
	until := time.Now().Add(quietPeriods * period)
	a.trusted.Store(&until)
}

// watchOthers keeps new connections from the tasks of nodes that do not answer while the swarm has no leader, which would say
// so. A node is judged by a port that a task of it publishes, over the way that clients' packets take; whoever refuses lives.
func (a *Agent) watchOthers(ctx context.Context) error {
	a.trust(protocol.DefaultHeartbeat)

	tick := time.NewTicker(lookEvery)
	defer tick.Stop()

	missed := map[string]int{}
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}

		signs := a.net.wanted().Signs()
		if time.Now().Before(*a.trusted.Load()) {
			// A new leader needs some heartbeats to notice who is dead; until then those that were stay so.
			maps.DeleteFunc(signs, func(node string, _ netip.AddrPort) bool { return missed[node] < looksMissed })
		}

		maps.DeleteFunc(missed, func(node string, _ int) bool { return !signs[node].IsValid() })
		a.look(ctx, signs, missed)

		gone := map[string]bool{}
		for node, n := range missed {
			if n >= looksMissed {
				gone[node] = true
			}
		}

		if a.net.avoid(gone) && len(gone) > 0 {
			a.log.Warn("the swarm has no leader: new connections go to the nodes that answer",
				"node", a.cfg.NodeID, "without", slices.Sorted(maps.Keys(gone)))
		}
	}
}

// look counts for each node how often in a row it did not answer.
func (a *Agent) look(ctx context.Context, signs map[string]netip.AddrPort, missed map[string]int) {
	var mu sync.Mutex
	var all errgroup.Group
	all.SetLimit(looksAtOnce)

	for node, at := range signs {
		all.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, answerTimeout)
			defer cancel()
			there := a.cfg.Host.Reachable(ctx, at)

			mu.Lock()
			defer mu.Unlock()
			missed[node]++
			if there {
				delete(missed, node)
			}

			return nil
		})
	}

	_ = all.Wait() // they return none
}

// wanted is what the kernel is to be brought to.
func (n *applier) wanted() network.Desired {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.want
}

// avoid leaves the tasks of some nodes out from now on, and says whether those are others than before.
func (n *applier) avoid(gone map[string]bool) bool {
	n.mu.Lock()
	defer n.mu.Unlock()

	same := len(gone) == len(n.gone)
	for node := range gone {
		same = same && n.gone[node]
	}

	if same {
		return false
	}

	n.gone = gone
	n.dirty = true
	select {
	case n.wake <- struct{}{}:
	default:
	}

	return true
}
