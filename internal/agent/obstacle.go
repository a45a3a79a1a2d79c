package agent

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// firewallPollInterval is how often it is asked what drops the packets of tasks.
const firewallPollInterval = 5 * time.Second

// firewallWarning is what drops the task's packets, if it has any that others send it.
func (r *runner) firewallWarning() string {
	if t := r.currentTask(); len(t.NetworksAttachments) == 0 && len(t.HostPorts) == 0 {
		return ""
	}
	return r.agent.cfg.Host.FirewallWarning()
}

// watchFirewall tells of every task that runs what drops its packets, and when nothing does any more, until ctx ends.
func (a *Agent) watchFirewall(ctx context.Context) error {
	tick := time.NewTicker(firewallPollInterval)
	defer tick.Stop()

	reported := a.cfg.Host.FirewallWarning()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}

		warning := a.cfg.Host.FirewallWarning()
		if warning == reported {
			continue
		}

		reported = warning

		a.mu.Lock()
		runners := slices.Collect(maps.Values(a.runners))
		a.mu.Unlock()

		for _, r := range runners {
			if r.state() == swarm.TaskStateRunning { // one that has ended since stays so
				r.report(swarm.TaskStateRunning, r.message(), r.firewallWarning(), nil)
			}
		}
	}
}
