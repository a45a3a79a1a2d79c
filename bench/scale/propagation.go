package scale

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/bench"
	"shoal.dev/shoal/internal/lib/wait"
)

// propagationRuns is how often a published service is scaled down and up. With 100 nodes, that gives 1000 samples
// each.
const propagationRuns = 10

// measurePropagation measures the time from a request that changes the routing mesh until each node has the update.
func (m *hollowManager) measurePropagation(ctx context.Context, o HollowOptions, r *bench.Report) error {
	fmt.Fprintln(o.Out, "measuring routing mesh propagation")
	var p controlPlane
	spec := p.newService("reached", 2).Spec
	spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80, PublishedPort: 8080}}}
	var created swarm.ServiceCreateResponse
	create := func() error { return m.call(ctx, "POST", "/services/create", spec, &created) }
	if _, err := m.timeMeshUpdate(ctx, create); err != nil {
		return err
	}

	for range propagationRuns {
		for _, c := range []struct {
			replicas uint64
			name     string
		}{{1, "a task that goes"}, {2, "a task that comes"}} {
			var s swarm.Service
			if err := m.call(ctx, "GET", "/services/"+created.ID, nil, &s); err != nil {
				return err
			}

			s.Spec.Mode.Replicated.Replicas = &c.replicas
			took, err := m.timeMeshUpdate(ctx, func() error {
				path := fmt.Sprintf("/services/%s/update?version=%d", created.ID, s.Version.Index)
				return m.call(ctx, "POST", path, s.Spec, nil)
			})
			if err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}

			slices.Sort(took)
			r.Add(o.side(), "request until the middle node hears of "+c.name, "ms", milliseconds(took[len(took)/2]))
			r.Add(o.side(), "request until 99 % of the nodes hear of "+c.name,
				"ms", milliseconds(took[len(took)*99/100]))
		}
	}

	return m.call(ctx, "DELETE", "/services/"+created.ID, nil, nil)
}

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// timeMeshUpdate calls change and returns how long each node took to receive a frame with the routing mesh.
func (m *hollowManager) timeMeshUpdate(ctx context.Context, change func() error) ([]time.Duration, error) {
	for _, n := range m.nodes {
		n.meshReceivedAt.Store(0)
	}

	began := time.Now()
	if err := change(); err != nil {
		return nil, err
	}

	took := make([]time.Duration, len(m.nodes))
	for deadline := began.Add(10 * time.Second); ; {
		missing := 0
		for i, n := range m.nodes {
			if took[i] > 0 {
				continue
			}

			if at := n.meshReceivedAt.Load(); at != 0 {
				took[i] = time.Unix(0, at).Sub(began)
			} else {
				missing++
			}
		}

		if missing == 0 {
			break
		}
		if time.Now().After(deadline) {
			return nil, fmt.Errorf("%d of %d nodes did not receive the update", missing, len(m.nodes))
		}
		if err := wait.Sleep(ctx, 5*time.Millisecond); err != nil {
			return nil, err
		}
	}

	// Let the manager record what the nodes have applied, so that this work is not timed with the next change.
	return took, wait.Sleep(ctx, time.Second)
}
