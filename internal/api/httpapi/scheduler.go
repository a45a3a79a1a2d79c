package httpapi

import (
	"context"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Scheduler exposes the placement and scaling decisions for services. Errors are as for [Control].
type Scheduler interface {
	// Explain reports where the service's next task would go and why, and why its tasks are pending or failed.
	Explain(ctx context.Context, service string) (*cluster.Explanation, error)
	// Rebalance starts moving the service's tasks until their spread stops improving, and returns without waiting. It
	// returns InvalidArgument for a service that is not replicated.
	Rebalance(ctx context.Context, service string) error
	// Autoscale returns the service's autoscaling status. On the leader it includes the current recommendation. It
	// returns InvalidArgument if the service is scaled manually.
	Autoscale(ctx context.Context, service string) (*shoalapi.ServiceScale, error)
	// CanaryProgress returns nil for a service that has no update with canaries. Only the leader has their Standing.
	CanaryProgress(ctx context.Context, service string) (*cluster.CanaryProgress, error)
}

func (a *api) schedulerRoutes() []route {
	with := requireBackend(a.Scheduler != nil, "services")
	return []route{
		get(shoalapi.PathServiceExplain, with(serveResultFor(a.Scheduler, Scheduler.Explain))).
			describe("explainService",
				"Returns a service's diagnosis. Says where the next task would go, and why tasks wait or fail").
			returns(cluster.Explanation{}),
		post(shoalapi.PathServiceRebalance, with(serveActionFor(a.Scheduler, Scheduler.Rebalance))).
			onLeader().previewable().
			describe("rebalanceService", "Starts to spread a service's tasks evenly"),
		get(shoalapi.PathServiceAutoscale, with(serveResultFor(a.Scheduler, Scheduler.Autoscale))).onLeader().
			describe("getAutoscaling", "Returns the autoscaler's targets and decisions").
			returns(shoalapi.ServiceScale{}),
		get(shoalapi.PathServiceCanary, with(serveResultFor(a.Scheduler, Scheduler.CanaryProgress))).onLeader().
			describe("getCanaryProgress",
				"Returns the canaries' counts and time, or `null` without an update that has canaries").
			returns(&cluster.CanaryProgress{}),
	}
}
