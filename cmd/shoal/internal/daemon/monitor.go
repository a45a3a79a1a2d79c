package daemon

import (
	"cmp"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// DefaultMonitorPeriod is what the daemon takes for a service that sets no monitor period.
const DefaultMonitorPeriod = 5 * time.Second

// MonitorPeriod returns the time for which a new task of the service must stay up.
func MonitorPeriod(s *swarm.Service) time.Duration {
	return cmp.Or(cmp.Or(s.Spec.UpdateConfig, &swarm.UpdateConfig{}).Monitor, DefaultMonitorPeriod)
}
