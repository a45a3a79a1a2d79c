package control

import (
	"context"
	"fmt"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
)

// updateStartsRun reports whether updating a job starts a new run. It normally does, as in Swarm, but if either spec
// has a schedule only a forced update does. A job that loses its schedule before its first run starts too, because
// nothing else would ever start it.
func updateStartsRun(old *cluster.Service, spec *swarm.ServiceSpec) bool {
	hasRunOnSchedule := cluster.Scheduled(&old.Spec) && !old.JobStatus.LastExecution.IsZero()
	if !hasRunOnSchedule && !cluster.Scheduled(spec) {
		return true
	}
	return spec.TaskTemplate.ForceUpdate > old.Spec.TaskTemplate.ForceUpdate
}

// startNextRun starts a job's next run.
func startNextRun(s *cluster.Service, now time.Time) {
	next := s.JobStatus.JobIteration.Index + 1
	s.JobStatus = &swarm.JobStatus{LastExecution: now}
	s.JobStatus.JobIteration.Index = next
}

// RunService runs a job now, regardless of its schedule, and returns the run number. It fails if a run is active and
// the schedule's concurrency policy forbids replacing it.
func (c *Control) RunService(ctx context.Context, ref string) (run uint64, err error) {
	m, err := c.ActiveManager()
	if err != nil {
		return 0, err
	}

	err = m.Update(ctx, func(tx *store.Tx) error {
		old, err := findTarget(ctx, tx.Snapshot, "service", ref, serviceName)
		if err != nil {
			return err
		}
		if old.JobStatus == nil {
			return invalidArgument("service %s is not a job: only replicated-job and global-job services run",
				old.Spec.Name)
		}

		sched, err := cluster.ScheduleOf(&old.Spec)
		if err != nil {
			return err
		}

		last := old.Schedule.LastRun()
		active := last != nil && last.Result == cluster.RunRunning
		if active && sched != nil && !sched.Replace {
			return errdefs.ErrConflict.WithMessage(fmt.Sprintf(
				"run %d of service %s is still active, and its schedule forbids concurrent runs: "+
					"wait for it to finish, or replace it with service update --force",
				last.Run, old.Spec.Name))
		}

		s := old.Clone().(*cluster.Service)
		startNextRun(s, m.Store.Now())
		run = s.JobStatus.JobIteration.Index
		tx.Write(store.PutState(s))
		return nil
	})
	if err == nil && run == 0 { // an earlier attempt of this request started the run
		s, err := findVisible(ctx, m.Store.Snapshot(), "service", ref, serviceName)
		if err == nil && s.JobStatus != nil {
			run = s.JobStatus.JobIteration.Index
		}
	}

	return run, err
}

// Schedules lists the schedules of all jobs or, if ref is set, of that service only. In the latter case it returns
// InvalidArgument if the service has none.
func (c *Control) Schedules(ctx context.Context, ref string) ([]shoalapi.JobSchedule, error) {
	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	view, out := visible.To(ctx), []shoalapi.JobSchedule{}
	if ref == "" {
		for s := range visible.List[*cluster.Service](view, snap) {
			if j := inspectSchedule(s); j != nil {
				out = append(out, visible.Public(view, *j))
			}
		}

		return out, nil
	}

	s, err := findVisible(ctx, snap, "service", ref, serviceName)
	if err != nil {
		return nil, err
	}

	j := inspectSchedule(s)
	if j == nil {
		return nil, invalidArgument("service %s has no schedule (label %s)", s.Spec.Name, cluster.LabelSchedule)
	}

	return append(out, visible.Public(view, *j)), nil
}

// inspectSchedule returns the API representation of the service's schedule, or nil if it has none.
func inspectSchedule(s *cluster.Service) *shoalapi.JobSchedule {
	sched, err := cluster.ScheduleOf(&s.Spec)
	if err != nil || sched == nil {
		return nil
	}

	j := &shoalapi.JobSchedule{
		ServiceID:   s.ID,
		ServiceName: s.Spec.Name,
		Schedule:    sched.Text,
		Timezone:    sched.Timezone,
		Suspended:   sched.Suspended,
		Concurrency: cluster.ConcurrencyForbid,
		Deadline:    sched.Deadline.String(),
		Runs:        []cluster.JobRun{},
	}
	if sched.Replace {
		j.Concurrency = cluster.ConcurrencyReplace
	}

	if st := s.Schedule; st != nil && st.Schedule == sched.String() {
		j.Next = st.Next
	}

	if s.Schedule != nil {
		j.Runs = append(j.Runs, s.Schedule.Runs...)
	}

	return j
}
