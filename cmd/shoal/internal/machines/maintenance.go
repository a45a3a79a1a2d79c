package machines

import (
	"context"
	"fmt"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/cmd/shoal/internal/volume"
)

// outageMargin covers a slow shutdown, and the time that the managers need to notice it.
const outageMargin = 10 * time.Minute

// listOutages describes the restarts of the nodes' daemons or, with stopsTasks, of their machines.
func (s *swarmView) listOutages(nodes []swarm.Node, stopsTasks bool) (outages []volume.Outage) {
	for _, n := range nodes {
		outages = append(outages, volume.Outage{
			NodeID:      n.ID,
			NodeName:    nodeName(n),
			StopsTasks:  stopsTasks,
			LosesQuorum: isManager(n) && len(s.managers()) < 3,
		})
	}
	return outages
}

// withoutFailover calls restart, which takes the node down within timeout and waits for its return. The node's volumes
// wait for it meanwhile. They also do if restart fails or is interrupted, since the node may still be on its way.
func withoutFailover(
	ctx context.Context, cli command.Cli, n swarm.Node, timeout time.Duration, restart func() error,
) error {
	resume, err := volume.SuspendFailover(ctx, cli, n.ID, timeout+outageMargin)
	if err != nil {
		return fmt.Errorf("cannot suspend the failover of its volumes: %w", err)
	}
	if err := restart(); err != nil {
		return err
	}

	if err := setup.Poll(ctx, requestTimeout, resume); err != nil { // an election may still be under way
		return fmt.Errorf("it is back, but the failover of its volumes is still suspended: %w", err)
	}
	return nil
}
