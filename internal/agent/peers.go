package agent

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/link/protocol"
)

const (
	// probeInterval is how often peers are probed while the swarm has no leader.
	probeInterval = 2 * time.Second
	// probeTimeout bounds one probe.
	probeTimeout = time.Second
	// maxMissedProbes is how many consecutive probes a peer must miss before new connections avoid it.
	maxMissedProbes     = 2
	maxConcurrentProbes = 64
)

// trustLeader records that the leader can be relied on to detect dead nodes for the next maxSilentPeriods heartbeat
// periods. It is called at startup and after every accepted heartbeat.
func (a *Agent) trustLeader(period time.Duration) {
	until := time.Now().Add(maxSilentPeriods * period)
	a.leaderTrustedUntil.Store(&until)
}

// watchPeers steers new connections away from unreachable nodes until ctx is done. That is normally the leader's job,
// so it steps in only when heartbeats stop being accepted.
//
// A node is probed at a port published by one of its tasks, over the same path that client traffic takes. A refused
// connection counts as alive.
func (a *Agent) watchPeers(ctx context.Context) error {
	a.trustLeader(protocol.DefaultHeartbeatPeriod)

	tick := time.NewTicker(probeInterval)
	defer tick.Stop()

	missed := map[string]int{}
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}

		trusted := time.Now().Before(*a.leaderTrustedUntil.Load())
		if trusted && len(missed) == 0 {
			continue // listing the targets would visit every published task of the swarm
		}

		desired, _ := a.DesiredNetwork()
		targets := desired.ProbeTargets()
		if trusted {
			// There is a leader, but a new one needs a few heartbeats to detect dead nodes. Keep probing only the
			// nodes already considered dead.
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
			a.log.Warn("the swarm has no leader: routing new connections to reachable nodes only",
				"node", a.cfg.NodeID, "without", slices.Sorted(maps.Keys(unreachable)))
		}
	}
}

// probePeers probes each target once and updates missed, the number of consecutive failures by node ID.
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

	_ = probes.Wait() // the probes never return an error
}
