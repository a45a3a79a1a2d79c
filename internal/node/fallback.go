package node

import (
	"context"
	"math/rand/v2"
	"net"
	"slices"
	"time"

	"shoal.dev/shoal/internal/network"
)

const (
	// maxFallbackAddrs is how many other nodes' addresses a node keeps: all of a small swarm, a sample of a large one.
	maxFallbackAddrs = 64
	// fallbackAfterFailures is how many tries to reach a manager fail before other nodes are asked: ten seconds and more. Managers
	// that start again must not have every node ask every other.
	fallbackAfterFailures = 5
	// fallbackBatchSize is how many of them are asked with each try.
	fallbackBatchSize = 4
	// fallbackSaveInterval is the least time between two writes of them to the disk.
	fallbackSaveInterval = 5 * time.Second
)

// onNodes notes where the swarm's nodes are. Any of them may be a manager by the time that all those are gone which this one
// knows as managers.
func (m *member) onNodes(mesh *network.Ingress) {
	_, port, _ := net.SplitHostPort(m.state.AdvertiseAddr)
	var addrs []string
	for _, n := range mesh.Nodes {
		if n.ID != m.state.NodeID {
			addrs = append(addrs, net.JoinHostPort(n.Underlay.String(), port))
		}
	}

	m.nodeAddrs.Store(&addrs)
	select {
	case m.nodesChanged <- struct{}{}:
	default:
	}
}

// persistNodeAddrs keeps on the disk what onNodes noted, until ctx ends.
func (m *member) persistNodeAddrs(ctx context.Context, n *localNode) error {
	for {
		select {
		case <-m.nodesChanged:
		case <-ctx.Done():
			return nil
		}

		addrs := slices.Clone(*m.nodeAddrs.Load())
		m.mu.Lock()
		if !isFullSample(m.state.Nodes, addrs) {
			rand.Shuffle(len(addrs), func(i, j int) { addrs[i], addrs[j] = addrs[j], addrs[i] })
			m.state.Nodes = addrs[:min(len(addrs), maxFallbackAddrs)]
			if err := m.state.save(m.dir); err != nil {
				n.log.Warn("keeping where the swarm's nodes are", "error", err)
			}
		}
		m.mu.Unlock()

		select {
		case <-time.After(fallbackSaveInterval):
		case <-ctx.Done():
			return nil
		}
	}
}

// isFullSample says whether kept are still as many of all as are to be kept.
func isFullSample(kept, all []string) bool {
	return len(kept) == min(len(all), maxFallbackAddrs) && !slices.ContainsFunc(kept, func(a string) bool { return !slices.Contains(all, a) })
}

// nextFallbackAddrs are a few addresses where a manager may be that this node does not know as one: those that it joined by, which may
// be names, and other nodes', each time others.
func (m *member) nextFallbackAddrs() []string {
	m.mu.Lock()
	all := slices.Concat(m.state.JoinedBy, m.state.Nodes)
	m.mu.Unlock()
	if len(all) == 0 {
		return nil
	}

	at := int(m.nextFallback.Add(fallbackBatchSize)) % len(all)
	all = slices.Concat(all[at:], all[:at])
	return all[:min(len(all), fallbackBatchSize)]
}
