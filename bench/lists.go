package bench

import (
	"context"
	"fmt"
	"net"
	"strconv"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/lab"
)

const (
	// Each of the 1,000 ports has a list of its own. A version without lists publishes the same ports to anyone.
	listedServices, portsPerService = 10, 100
	// listedStarts is how many tasks with a port and a network start beside them.
	listedStarts = 30
)

// prepareLists is [prepareTraffic] with a list on the server's port, and on 1,000 others.
func prepareLists(ctx context.Context, tb *testbed, r *Report) error {
	if err := prepareTraffic(ctx, tb, r); err != nil {
		return err
	}

	c := tb.clients[0]
	found, err := c.ServiceInspect(ctx, "server", client.ServiceInspectOptions{})
	if err != nil {
		return err
	}

	update := client.ServiceUpdateOptions{Version: found.Service.Version, Spec: found.Service.Spec}
	update.Spec.Labels = map[string]string{"shoal.publish.from": "cloudflare," + lab.ClientAddr}
	if _, err := c.ServiceUpdate(ctx, found.Service.ID, update); err != nil {
		return err
	}

	for i := range listedServices {
		if _, err := tb.runService(ctx, listedSpec(i, portsPerService, 1)); err != nil {
			return err
		}
	}
	return nil
}

// listedSpec returns the nth service whose ports have lists.
func listedSpec(n, ports int, replicas uint64) swarm.ServiceSpec {
	spec := replicatedSpec(fmt.Sprint("listed-", n), replicas)
	spec.Labels, spec.EndpointSpec = map[string]string{}, &swarm.EndpointSpec{}
	spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: trafficNetwork}}
	for i := range ports {
		port := uint32(3000 + n*portsPerService + i)
		spec.EndpointSpec.Ports = append(spec.EndpointSpec.Ports, swarm.PortConfig{PublishedPort: port, TargetPort: 80})
		spec.Labels[fmt.Sprint("shoal.publish.from.", port)] = fmt.Sprintf("10.%d.%d.0/24,203.0.113.7", n, i)
	}
	return spec
}

// runService creates a replicated service, and waits until its tasks run.
func (tb *testbed) runService(ctx context.Context, spec swarm.ServiceSpec) (id string, err error) {
	created, err := tb.clients[0].ServiceCreate(ctx, client.ServiceCreateOptions{Spec: spec})
	if err != nil {
		return "", err
	}
	return created.ID, tb.waitRunning(ctx, 1, created.ID, int(*spec.Mode.Replicated.Replicas), nil)
}

// measureLists measures the routing mesh and the start of tasks in the swarm of [prepareLists].
func measureLists(ctx context.Context, tb *testbed, r *Report, _ int) error {
	for i, way := range []string{"to the task's node", "by another node"} {
		rt := &route{
			from:     "/run/netns/" + lab.ClientNamespace,
			to:       net.JoinHostPort(tb.host(i+1).Addr, strconv.Itoa(trafficPort)),
			srcPorts: &portRange{first: 10000 + i*portsPerRoute},
		}
		for range trafficRounds {
			if err := rt.measureRound(ctx); err != nil {
				return fmt.Errorf("%s: %w", way, err)
			}
		}

		r.record("with lists, throughput "+way, "Gbit/s", rt.gigabitsPerSecond())
		r.record("with lists, connections a second "+way, "1/s", rt.connectionsPerSecond())
	}

	var id string
	start, err := tb.measureCost(func() (err error) {
		id, err = tb.runService(ctx, listedSpec(listedServices, 1, listedStarts))
		return err
	})
	if err != nil {
		return err
	}

	r.record(fmt.Sprintf("with lists, service create until %d run", listedStarts), "s", start.wall.Seconds())
	r.recordCPU("task's start, with lists", start, listedStarts)
	return tb.removeService(ctx, id, listedStarts)
}
