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
	// maxNodes is how many other nodes' addresses a node keeps: all of a small swarm, a sample of a large one.
	maxNodes = 64
	// missesBeforeOthers is how many tries to reach a manager fail before other nodes are asked: ten seconds and more. Managers
	// that start again must not have every node ask every other.
	missesBeforeOthers = 5
	// othersAtOnce is how many of them are asked with each try.
	othersAtOnce = 4
	// keepNodesEvery is the least time between two writes of them to the disk.
	keepNodesEvery = 5 * time.Second
)

// onNodes notes where the swarm's nodes are. Any of them may be a manager by the time that all those are gone which this one
// knows as managers.
func (m *member) onNodes(in *network.Ingress) {
	_, port, _ := net.SplitHostPort(m.st.AdvertiseAddr)
	var addrs []string
	for _, n := range in.Nodes {
		if n.ID != m.st.NodeID {
			addrs = append(addrs, net.JoinHostPort(n.Underlay.String(), port))
		}
	}

	m.nodes.Store(&addrs)
	select {
	case m.moreNodes <- struct{}{}:
	default:
	}
}

// keepNodes keeps on the disk what onNodes noted, until ctx ends.
func (m *member) keepNodes(ctx context.Context, n *Node) error {
	for {
		select {
		case <-m.moreNodes:
		case <-ctx.Done():
			return nil
		}

		addrs := slices.Clone(*m.nodes.Load())
		m.mu.Lock()
		if !sampled(m.st.Nodes, addrs) {
			rand.Shuffle(len(addrs), func(i, j int) { addrs[i], addrs[j] = addrs[j], addrs[i] })
			m.st.Nodes = addrs[:min(len(addrs), maxNodes)]
			if err := m.st.save(m.dir); err != nil {
				n.log.Warn("keeping where the swarm's nodes are", "error", err)
			}
		}
		m.mu.Unlock()

		select {
		case <-time.After(keepNodesEvery):
		case <-ctx.Done():
			return nil
		}
	}
}

// sampled says whether kept are still as many of all as are to be kept.
func sampled(kept, all []string) bool {
	return len(kept) == min(len(all), maxNodes) && !slices.ContainsFunc(kept, func(a string) bool { return !slices.Contains(all, a) })
}

// elsewhere are a few addresses where a manager may be that this node does not know as one: those that it joined by, which may
// be names, and other nodes', each time others.
func (m *member) elsewhere() []string {
	m.mu.Lock()
	all := slices.Concat(m.st.JoinedBy, m.st.Nodes)
	m.mu.Unlock()
	if len(all) == 0 {
		return nil
	}

	at := int(m.nextOther.Add(othersAtOnce)) % len(all)
	all = slices.Concat(all[at:], all[:at])
	return all[:min(len(all), othersAtOnce)]
}
