package agent

import (
	"context"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/wait"
)

// firewallPollInterval is how often Host.FirewallWarning is polled.
const firewallPollInterval = 5 * time.Second

// firewallWarning returns the host's firewall warning, or "" if the task has neither networks nor host ports and so
// receives no traffic.
func (r *runner) firewallWarning() string {
	if t := r.currentTask(); len(t.NetworksAttachments) == 0 && len(t.HostPorts) == 0 {
		return ""
	}
	return r.agent.cfg.Host.FirewallWarning()
}

// watchFirewall keeps the firewall warning in the status of running tasks up to date until ctx is done.
func (a *Agent) watchFirewall(ctx context.Context) error {
	reported := a.cfg.Host.FirewallWarning()
	for {
		select {
		case <-wait.Tick(firewallPollInterval):
		case <-ctx.Done():
			return nil
		}

		warning := a.cfg.Host.FirewallWarning()
		if warning == reported {
			continue
		}

		reported = warning

		for _, r := range a.listRunners() {
			if r.state() == swarm.TaskStateRunning { // if the task exits right now, report ignores this call
				r.report(swarm.TaskStateRunning, r.message(), r.firewallWarning(), nil)
			}
		}
	}
}
