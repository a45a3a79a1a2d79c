package manager

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/node/rpc"
)

// edgeHealthTimeout bounds the request for one node's report.
const edgeHealthTimeout = 3 * time.Second

// AddEdgeHealth asks the nodes in status about their edges, and adds the problems that they report.
func (m *Manager) AddEdgeHealth(ctx context.Context, status *cluster.EdgeStatus) {
	reports := make([]httproute.Health, len(status.Nodes))
	var wg sync.WaitGroup
	for i, n := range status.Nodes {
		if n.Problem == "" {
			wg.Go(func() {
				reports[i] = m.fetchEdgeHealth(ctx, n.ID)
				status.Nodes[i].Problem = reports[i].Problem
			})
		}
	}
	wg.Wait()

	for i, route := range status.Routes {
		var nodes []string
		for j, report := range reports {
			if reason, ok := report.Unhealthy[route.Name]; ok {
				status.Routes[i].Problems = append(status.Routes[i].Problems, fmt.Sprintf(
					"a task fails its healthcheck from %s and gets no requests: %s", status.Nodes[j].Hostname, reason))
			}
			if slices.Contains(report.Unreachable, route.Name) {
				nodes = append(nodes, status.Nodes[j].Hostname)
			}
		}

		if len(nodes) > 0 {
			status.Routes[i].Problems = append(status.Routes[i].Problems, fmt.Sprintf(
				"%s could not connect to port %d of %s: if it listens on another, use --http HOST=PORT or the label "+
					"loadbalancer.server.port", strings.Join(nodes, ", "), route.Port, route.Service))
		}
	}
}

func (m *Manager) fetchEdgeHealth(ctx context.Context, nodeID string) httproute.Health {
	ctx, cancel := context.WithTimeout(ctx, edgeHealthTimeout)
	defer cancel()

	var health httproute.Health
	if err := m.callNode(ctx, nodeID, rpc.PathEdgeHealth, struct{}{}, &health, rpc.MaxBody); err != nil {
		health.Problem = "its daemon does not respond: " + err.Error()
	}

	return health
}
