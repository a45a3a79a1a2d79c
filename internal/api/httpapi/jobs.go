package httpapi

import (
	"context"
	"net/http"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Jobs runs jobs on demand and lists their schedules. Errors are as for [Control].
type Jobs interface {
	// Schedules returns all schedules or, if idOrName is set, that service's. It returns InvalidArgument if the
	// service has none.
	Schedules(ctx context.Context, idOrName string) ([]shoalapi.JobSchedule, error)
	// RunService runs a job now and returns the run number. It returns InvalidArgument if the service is not a job,
	// and Conflict if a run is active and the schedule forbids replacing it.
	RunService(ctx context.Context, idOrName string) (run uint64, err error)
}

func (a *api) jobRoutes() []route {
	with := requireBackend(a.Jobs != nil, "schedules")
	return []route{
		get(shoalapi.PathSchedules, with(a.listSchedules)).
			describe("listSchedules", "Lists the scheduled jobs").
			returns([]shoalapi.JobSchedule{}),
		get(shoalapi.PathServiceSchedule, with(a.inspectSchedule)).
			describe("getSchedule", "Returns a job's schedule and recent runs").
			returns(shoalapi.JobSchedule{}),
		post(shoalapi.PathServiceRun, with(a.runService)).onLeader().previewable().
			describe("runJob", "Runs a job now").
			returns(shoalapi.RunStarted{}),
	}
}

func (a *api) listSchedules(c *call) error {
	all, err := a.Jobs.Schedules(c.Context(), "")
	if err != nil {
		return err
	}
	return c.writeJSONList(elements(all))
}

func (a *api) inspectSchedule(c *call) error {
	one, err := a.Jobs.Schedules(c.Context(), c.pathParam)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, one[0])
}

func (a *api) runService(c *call) error {
	run, err := a.Jobs.RunService(c.Context(), c.pathParam)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, shoalapi.RunStarted{Run: run})
}

// extendedService adds Shoal's own fields to Docker's service type. `docker inspect` prints unknown fields too.
type extendedService struct {
	*swarm.Service
	Schedule  *shoalapi.JobSchedule  `json:",omitempty"`
	Autoscale *shoalapi.ServiceScale `json:",omitempty"`
}

// extendService adds the autoscaling or schedule status to a service whose labels enable one.
func (a *api) extendService(ctx context.Context, s *swarm.Service) (any, error) {
	if a.Scheduler != nil && cluster.Autoscales(&s.Spec) {
		scale, err := a.Scheduler.Autoscale(ctx, s.ID)
		return extendedService{Service: s, Autoscale: scale}, err
	}

	if a.Jobs == nil || !cluster.Scheduled(&s.Spec) {
		return s, nil
	}

	out := extendedService{Service: s}
	all, err := a.Jobs.Schedules(ctx, s.ID)
	switch {
	case err != nil:
		return nil, err
	case len(all) == 1:
		out.Schedule = &all[0]
	}

	return out, nil
}
