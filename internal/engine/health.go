package engine

import (
	"context"

	"github.com/moby/moby/api/types/container"
)

// HealthChecks exposes the results of health checks. As in Docker, the engine runs the probes, Inspect and List show
// the status, and each change produces a "health_status: STATUS" event.
type HealthChecks interface {
	// WaitHealth waits until the container's health status differs from known, and returns it. If known is "", it
	// returns immediately. The status is "none" without a health check, and an exited container keeps its last
	// status. It returns NotFound if the container does not exist or is removed.
	WaitHealth(ctx context.Context, name string, known container.HealthStatus) (container.HealthStatus, error)
	// ProbeHealth runs the container's health check once, as soon as no other probe is running, and returns the
	// result. A failed probe changes neither the health status nor the log, and a passed probe does so only with
	// countsPass. It returns Conflict unless the container is running and has a health check.
	ProbeHealth(ctx context.Context, name string, countsPass bool) (*container.HealthcheckResult, error)
}
