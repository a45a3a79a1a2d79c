package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/canary"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
)

const (
	// crashLoopExits is the number of exits in one slot after which a wait gives up. Exits count only while no other
	// service is still starting, since many programs exit until their database is there.
	crashLoopExits = 5
	// labelDependsOn lists the services that a service waits for; see internal/cluster.
	labelDependsOn = "shoal.depends-on"
)

// watch follows a stack until it has converged: each slot has a task that has stayed up for the monitor period,
// has passed a health check, or has completed and is not to restart.
type watch struct {
	api   client.APIClient
	stack string
	now   func() time.Time // by the daemon's clock

	// services and tasks are what the last look has seen; see listTasks.
	services []swarm.Service
	tasks    map[string][]swarm.Task

	updatingAt map[string]time.Time // when each service was last seen in an update or a hold
	upSince    map[string]time.Time // by task
	exited     map[string]bool      // by task
	// exits counts the recent exits by slot, since the swarm keeps only a few tasks. It is nil before the first look.
	exits map[string]int
}

// pendingService is a service that has not converged.
type pendingService struct {
	swarm.Service
	young int // running tasks that have yet to stay up for the monitor period
}

func newWatch(ctx context.Context, api client.APIClient, stack string) *watch {
	w := &watch{
		api:        api,
		stack:      stack,
		now:        time.Now,
		updatingAt: map[string]time.Time{},
		upSince:    map[string]time.Time{},
		exited:     map[string]bool{},
	}

	info, _ := api.Info(ctx, client.InfoOptions{}) // the first look reports the error
	if daemonTime, err := time.Parse(time.RFC3339Nano, info.Info.SystemTime); err == nil {
		start := time.Now()
		w.now = func() time.Time { return daemonTime.Add(time.Since(start)) }
	}

	return w
}

// look returns the services that have not converged, by name. If one never will, it also returns an error, and omits
// services that are merely on their way with all their tasks running. The map is nil if the daemon did not answer.
func (w *watch) look(ctx context.Context) (map[string]pendingService, error) {
	list, err := w.api.ServiceList(ctx, client.ServiceListOptions{Filters: stackFilter(w.stack), Status: true})
	if err != nil {
		return nil, err
	}

	tasks, err := w.listTasks(ctx, list.Items)
	if err != nil {
		return nil, err
	}

	slices.SortFunc(list.Items, func(a, b swarm.Service) int { return cmp.Compare(a.Spec.Name, b.Spec.Name) })
	w.services, w.tasks = list.Items, tasks
	pending := map[string]pendingService{}
	starting := w.exits == nil
	for _, s := range list.Items {
		done, young := w.hasConverged(&s, tasks[s.ID])
		if !done || updateFailed(&s) {
			pending[s.Spec.Name] = pendingService{s, young}
			hasExits := slices.ContainsFunc(tasks[s.ID], func(t swarm.Task) bool { return hasExited(&s, t) })
			starting = starting || !hasExits && !isGated(&s)
		}
	}

	w.countExits(list.Items, tasks)
	if starting {
		clear(w.exits)
	}

	failed := map[string]error{}
	for name, s := range pending {
		if err := w.findFailure(&s.Service, tasks[s.ID]); err != nil {
			failed[name] = fmt.Errorf("service %s: %w", name, err)
		}
	}

	var errs []error
	for _, name := range slices.Sorted(maps.Keys(pending)) {
		st := pending[name].ServiceStatus
		errs = append(errs, failed[name])
		if len(failed) > 0 && failed[name] == nil && st != nil && st.RunningTasks == st.DesiredTasks {
			delete(pending, name)
		}
	}

	return pending, errors.Join(errs...)
}

// listTasks returns the tasks that have their service's current spec, by service ID.
func (w *watch) listTasks(ctx context.Context, services []swarm.Service) (map[string][]swarm.Task, error) {
	if len(services) == 0 {
		return nil, nil
	}

	filters := make(client.Filters).Add("_up-to-date", "true")
	for _, s := range services {
		filters.Add("service", s.ID)
	}

	list, err := w.api.TaskList(ctx, client.TaskListOptions{Filters: filters})
	tasks := map[string][]swarm.Task{}
	for _, t := range list.Items {
		tasks[t.ServiceID] = append(tasks[t.ServiceID], t)
	}

	return tasks, err
}

// hasConverged reports whether all slots of a service are filled or, for a job, whether it has completed. It also
// returns the number of tasks that run but have not yet shown that they stay up.
func (w *watch) hasConverged(s *swarm.Service, tasks []swarm.Task) (done bool, young int) {
	st := s.ServiceStatus
	switch mode := s.Spec.Mode; {
	case st == nil, isUpdating(s):
		w.updatingAt[s.ID] = w.now()
		return false, 0
	case mode.ReplicatedJob != nil && mode.ReplicatedJob.TotalCompletions != nil:
		return st.CompletedTasks >= *mode.ReplicatedJob.TotalCompletions, 0
	case isJob(s):
		unfinished := mode.GlobalJob != nil && st.DesiredTasks > 0
		return st.RunningTasks == 0 && st.CompletedTasks > 0 && !unfinished, 0
	case mode.Global != nil && slices.ContainsFunc(tasks, awaitsStart): // DesiredTasks leaves such a task out
		return false, 0
	case mode.Global != nil && st.DesiredTasks == 0: // its tasks may not have been created yet
		return w.now().Sub(cmp.Or(w.updatingAt[s.ID], s.CreatedAt)) >= daemon.DefaultMonitorPeriod, 0
	}

	// A task with a health check runs only once it has passed. That says little after others have passed and exited.
	proven := hasHealthCheck(s) && !slices.ContainsFunc(tasks, func(t swarm.Task) bool { return hasExited(s, t) })
	filled, steady := map[string]bool{}, uint64(0)
	for _, t := range tasks {
		wanted := t.DesiredState == swarm.TaskStateRunning
		switch {
		case t.Status.State == swarm.TaskStateComplete && !restartsAlways(s):
			if wanted || s.Spec.Mode.Global == nil { // DesiredTasks of a global service counts only the wanted
				filled[slotOf(t)] = true
			}
		case t.Status.State != swarm.TaskStateRunning, !wanted:
		case proven, w.uptime(t) >= daemon.MonitorPeriod(s):
			filled[slotOf(t)] = true
			steady++
		default:
			young++
		}
	}

	// RunningTasks leaves out the tasks of nodes that are down, and has those of an earlier spec.
	settled := young == 0 && st.RunningTasks == steady && steady <= st.DesiredTasks
	return settled && uint64(len(filled)) >= st.DesiredTasks, young
}

// uptime returns for how long a task has been running. Its node's clock may be ahead, so the first sight counts too.
func (w *watch) uptime(t swarm.Task) time.Duration {
	now := w.now()
	if _, seen := w.upSince[t.ID]; !seen {
		w.upSince[t.ID] = slices.MinFunc([]time.Time{now, t.Status.Timestamp}, time.Time.Compare)
	}
	return now.Sub(w.upSince[t.ID])
}

// countExits adds the tasks that have exited since the last look to w.exits.
func (w *watch) countExits(services []swarm.Service, tasks map[string][]swarm.Task) {
	if w.exits == nil {
		w.exits = map[string]int{}
	}

	for _, s := range services {
		for _, t := range tasks[s.ID] {
			if hasExited(&s, t) && !w.exited[t.ID] {
				w.exited[t.ID] = true
				w.exits[slotOf(t)]++
			}
		}
	}
}

// findFailure returns an error if waiting longer for a pending service is of no use.
func (w *watch) findFailure(s *swarm.Service, tasks []swarm.Task) error {
	if err := canary.RollbackError(s); err != nil && updateFailed(s) && cluster.WantsCanaries(&s.Spec) {
		return fmt.Errorf("its update has failed\n%w", err)
	}
	if updateFailed(s) { // the daemon reports a task that has failed for good in the same way
		return fmt.Errorf("%s: %s", s.UpdateStatus.State, s.UpdateStatus.Message)
	}
	if isJob(s) || isUpdating(s) { // these have their own policy for failures
		return nil
	}

	for _, t := range tasks {
		if hasExited(s, t) && w.exits[slotOf(t)] >= crashLoopExits {
			return fmt.Errorf("its tasks keep exiting: %s", describeExit(t))
		}
	}

	return nil
}

// hasExited reports whether a task's program has ended although it should not have.
func hasExited(s *swarm.Service, t swarm.Task) bool {
	return t.Status.State == swarm.TaskStateFailed || t.Status.State == swarm.TaskStateComplete && restartsAlways(s)
}

// awaitsStart reports whether a task is held back, as during the delay of a restart.
func awaitsStart(t swarm.Task) bool { return t.DesiredState == swarm.TaskStateReady }

func describeExit(t swarm.Task) string {
	return cmp.Or(t.Status.Err, `exit 0; if it is to run once, set restart: "no"`)
}

// slotOf identifies a task's slot among all services. The tasks of a global service all have slot 0.
func slotOf(t swarm.Task) string {
	if t.Slot == 0 {
		return t.ServiceID + "." + t.NodeID
	}
	return t.ServiceID + "." + strconv.Itoa(t.Slot)
}

func isJob(s *swarm.Service) bool {
	return s.Spec.Mode.ReplicatedJob != nil || s.Spec.Mode.GlobalJob != nil
}

// restartsAlways reports whether a task of the service is replaced even after it has exited with 0.
func restartsAlways(s *swarm.Service) bool {
	policy := cmp.Or(s.Spec.TaskTemplate.RestartPolicy, &swarm.RestartPolicy{})
	return !isJob(s) && (policy.Condition == "" || policy.Condition == swarm.RestartPolicyConditionAny)
}

// runsOnce reports whether a task of the service is not replaced even after it has failed.
func runsOnce(s *swarm.Service) bool {
	policy := s.Spec.TaskTemplate.RestartPolicy
	return policy != nil && policy.Condition == swarm.RestartPolicyConditionNone
}

// hasHealthCheck reports whether the spec has a health check. That of an image cannot be seen from here.
func hasHealthCheck(s *swarm.Service) bool {
	c := s.Spec.TaskTemplate.ContainerSpec
	return c != nil && c.Healthcheck != nil && len(c.Healthcheck.Test) > 0 && c.Healthcheck.Test[0] != "NONE"
}

// isGated reports whether a service has started no task because it may be waiting for others.
func isGated(s *swarm.Service) bool {
	return s.Spec.Labels[labelDependsOn] != "" && s.ServiceStatus != nil && s.ServiceStatus.RunningTasks == 0
}

func isUpdating(s *swarm.Service) bool {
	return hasUpdateState(s, swarm.UpdateStateUpdating, swarm.UpdateStateRollbackStarted)
}

// updateFailed reports whether the service's last update was paused or rolled back.
func updateFailed(s *swarm.Service) bool {
	return hasUpdateState(s,
		swarm.UpdateStatePaused, swarm.UpdateStateRollbackPaused, swarm.UpdateStateRollbackCompleted)
}

func hasUpdateState(s *swarm.Service, states ...swarm.UpdateState) bool {
	return s.UpdateStatus != nil && slices.Contains(states, s.UpdateStatus.State)
}
