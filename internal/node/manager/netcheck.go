package manager

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/local"
	"shoal.dev/shoal/internal/node/rpc"
)

const (
	// networkCheckTimeout bounds the check of one node. A difference that clears up sooner was an update in flight.
	networkCheckTimeout = 5 * time.Second
	// networkCheckInterval is the delay between polls of one node.
	networkCheckInterval = 200 * time.Millisecond
)

// CheckNetworks compares the network state of every node with the records. A non-empty ref selects one network.
func (m *Manager) CheckNetworks(ctx context.Context, ref string) (*shoalapi.NetworkCheck, error) {
	all, err := m.cfg.Control.Networks(ctx)
	if err != nil {
		return nil, err
	}

	only := ""
	if ref != "" {
		nw, err := local.Pick(all, ref, "swarm")
		if err != nil {
			return nil, err
		}

		only = nw.ID
	}

	c := &checkCollector{
		onlyID: only,
		names:  map[string]string{},
		down:   map[string]bool{},
		out: &shoalapi.NetworkCheck{
			Networks: []shoalapi.NetworkOnNode{},
			Silent:   []shoalapi.UncheckedNode{},
			Down:     []shoalapi.UncheckedNode{},
		},
	}
	for _, nw := range all {
		c.names[nw.ID] = nw.Name
		if nw.Ingress {
			c.ingressID = nw.ID
		}
	}

	var up []shoalapi.UncheckedNode
	var behindNAT []string
	for node := range store.List[*cluster.Node](m.store.Snapshot()) {
		entry := shoalapi.UncheckedNode{NodeID: node.ID, Hostname: node.Description.Hostname}
		if node.Status.State == swarm.NodeStateDown {
			entry.Why = node.Status.Message
			c.out.Down = append(c.out.Down, entry)
			c.down[node.ID] = true
			continue
		}

		up = append(up, entry)
		if node.IsBehindNAT() {
			behindNAT = append(behindNAT, node.ID)
		}
	}

	var wg sync.WaitGroup
	if len(behindNAT) > 0 {
		wg.Go(func() { c.out.Tunnels = m.CheckTunnels(ctx, TunnelCheck{NodeIDs: behindNAT}) })
	}
	for _, entry := range up {
		wg.Go(func() {
			found, want, err := m.compareNetwork(ctx, entry.NodeID)
			c.add(entry, found, want, err)
		})
	}

	wg.Wait()

	slices.SortFunc(c.out.Networks, func(a, b shoalapi.NetworkOnNode) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Hostname, b.Hostname), cmp.Compare(a.NodeID, b.NodeID))
	})
	for _, list := range [][]shoalapi.UncheckedNode{c.out.Silent, c.out.Down} {
		slices.SortFunc(list, func(a, b shoalapi.UncheckedNode) int { return cmp.Compare(a.Hostname, b.Hostname) })
	}

	c.out.Warnings = AddressWarnings(m.store.Snapshot())
	for s := range store.List[*cluster.Service](m.store.Snapshot()) {
		if missing := m.store.Snapshot().DescribeMissingAddress(s); missing != "" {
			c.out.Warnings = append(c.out.Warnings, "service "+s.Spec.Name+" "+missing)
		}
	}
	return c.out, nil
}

// compareNetwork polls a node until its state matches the records or the timeout expires. Drift in its kernel is
// reported even if the node has repaired it.
func (m *Manager) compareNetwork(
	ctx context.Context,
	nodeID string,
) (found []network.Finding, want *network.Desired, err error) {
	ctx, cancel := context.WithTimeout(ctx, networkCheckTimeout)
	defer cancel()

	var diffs []network.Finding // from the last poll that the node answered
	for {
		var report rpc.NetworkReport
		err := m.callNode(ctx, nodeID, rpc.PathNetworkReport, struct{}{}, &report, protocol.MaxFrameBytes)
		if err != nil && ctx.Err() == nil {
			return nil, nil, err
		}

		want = m.dispatch.DesiredNetwork(nodeID)
		if want == nil {
			return nil, nil, errdefs.ErrUnavailable.WithMessage("this manager is starting")
		}

		if err == nil {
			found = append(found, report.Found...)
			diffs = network.Differences(*want, report.Told)
			if report.Failed != "" {
				what := "the node failed to apply its network state: " + report.Failed
				diffs = append(diffs, network.Finding{What: what})
			}

			if len(diffs) == 0 {
				return found, want, nil
			}
		}

		if wait.Sleep(ctx, networkCheckInterval) != nil {
			if len(diffs) == 0 {
				return nil, nil, err
			}

			return append(found, diffs...), want, nil
		}
	}
}

// checkCollector merges the results of concurrent node checks.
type checkCollector struct {
	onlyID    string            // the network to report, or "" for all
	ingressID string            // the routing mesh's network
	names     map[string]string // network names by ID
	down      map[string]bool   // IDs of down nodes; findings about them are ignored

	mu  sync.Mutex
	out *shoalapi.NetworkCheck
}

func (c *checkCollector) add(node shoalapi.UncheckedNode, found []network.Finding, want *network.Desired, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if err != nil {
		node.Why = err.Error()
		c.out.Silent = append(c.out.Silent, node)
		return
	}

	byNetwork := map[string][]string{}
	if want.Ingress != nil {
		byNetwork[c.ingressID] = []string{}
	}

	for _, o := range want.Overlays {
		byNetwork[o.ID] = []string{}
	}

	for _, f := range found {
		if c.down[f.Node] {
			continue
		}

		id := f.Network
		if id == network.MeshNetwork {
			id = c.ingressID
		}

		byNetwork[id] = append(byNetwork[id], f.What)
	}

	for id, diffs := range byNetwork {
		if c.onlyID == "" || id == c.onlyID {
			c.out.Networks = append(c.out.Networks, shoalapi.NetworkOnNode{
				ID:          id,
				Name:        cmp.Or(c.names[id], id),
				NodeID:      node.NodeID,
				Hostname:    node.Hostname,
				Differences: diffs,
			})
		}
	}
}
