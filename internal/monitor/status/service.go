package status

import (
	"cmp"
	"regexp"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// DefaultMonitorPeriod is what the daemon takes for a service that sets no monitor period.
const DefaultMonitorPeriod = 5 * time.Second

// Docker's defaults for a health check.
const (
	DefaultHealthInterval = 30 * time.Second
	defaultStartInterval  = 5 * time.Second
)

// Service is what the judge sees: a service as the API lists it, with its ServiceStatus.
type Service struct {
	swarm.Service
	// Tasks holds the replicas that have the service's current spec, with the newest first.
	Tasks []*cluster.Task
}

// IgnoreUpdate has the service judged by its tasks alone, whatever has become of its latest update.
func (s *Service) IgnoreUpdate() { s.UpdateStatus = nil }

// FromAPI returns a service for the judge. tasks are those that the filter "_up-to-date" lists. Their times come from
// their nodes' clocks.
func FromAPI(s swarm.Service, tasks []swarm.Task) Service {
	out := Service{Service: s}
	for _, listed := range tasks {
		if listed.Labels[cluster.LabelSide] != "" {
			continue
		}

		t := &cluster.Task{Task: listed, RunningAt: listed.Status.Timestamp}
		if t.Ended() {
			t.EndedAt = listed.Status.Timestamp
		}
		out.Tasks = append(out.Tasks, t)
	}
	slices.SortFunc(out.Tasks, NewestFirst)

	attempts := map[slotID]uint64{}
	for _, t := range slices.Backward(out.Tasks) {
		t.Attempt = attempts[slotOf(t)]
		attempts[slotOf(t)]++
	}
	return out
}

// Wanted returns how many tasks should run. Unlike DesiredTasks, it includes those of a global service that wait for a
// restart.
func (s Service) Wanted() uint64 {
	wanted := s.ServiceStatus.DesiredTasks
	for _, t := range s.Tasks {
		// A task that is prepared beside its predecessor shares a node that is counted already.
		if s.Spec.Mode.Global != nil && t.DesiredState == swarm.TaskStateReady && t.Predecessor == "" {
			wanted++
		}
	}
	return wanted
}

// Slot returns a replicated service as if it had only the slot with the given number.
func (s Service) Slot(number int) Service {
	s.Tasks = slices.DeleteFunc(slices.Clone(s.Tasks), func(t *cluster.Task) bool { return t.Slot != number })
	s.UpdateStatus, s.ServiceStatus = nil, &swarm.ServiceStatus{DesiredTasks: 1}
	for _, t := range s.Tasks {
		if t.WantsToRun() && t.Status.State == swarm.TaskStateRunning {
			s.ServiceStatus.RunningTasks++
		}
	}
	return s
}

func (s Service) hasExits() bool {
	return slices.ContainsFunc(s.Tasks, func(t *cluster.Task) bool { return HasExited(&s.Service, t.Task) })
}

// isGated reports whether a service has started no task because it may be waiting for others.
func (s Service) isGated() bool {
	dependencies, _ := cluster.ParseDependencies(s.Spec.Labels) // validated with the spec
	return len(dependencies) > 0 && s.ServiceStatus != nil && s.ServiceStatus.RunningTasks == 0
}

// slotID is a replica's number or, in a global service, its node.
type slotID struct {
	number int
	node   string
}

func slotOf(t *cluster.Task) slotID {
	if t.Slot == 0 {
		return slotID{node: t.NodeID}
	}
	return slotID{number: t.Slot}
}

// MonitorPeriod returns the time for which a new task of the service must stay up.
func MonitorPeriod(s *swarm.Service) time.Duration {
	return cmp.Or(cmp.Or(s.Spec.UpdateConfig, &swarm.UpdateConfig{}).Monitor, DefaultMonitorPeriod)
}

// HasExited reports whether a task's program has ended although it should not have.
func HasExited(s *swarm.Service, t swarm.Task) bool {
	if t.Status.State == swarm.TaskStateComplete {
		return RestartsAlways(s) || cluster.MustKeepRunning(&s.Spec)
	}
	return t.Status.State == swarm.TaskStateFailed
}

// DescribeExit returns how a task of the service that [HasExited] has ended.
func DescribeExit(s *swarm.Service, t swarm.Task) string {
	return cmp.Or(shortenError(t.Status.Err), "exit 0; "+adviseOnCleanExit(&cluster.Service{Service: *s}))
}

// adviseOnCleanExit says what to do about a program that has exited with 0 and should not have.
func adviseOnCleanExit(s *cluster.Service) string {
	if isServer(s) {
		return "it has a route or a published port, so its program must stay in the foreground " +
			"(or set the label " + cluster.LabelReadyPort + "=false)"
	}
	return `if it is to run once, set restart: "no"`
}

// runtimePreamble matches what containerd and runc put before the reason why a container did not start.
var runtimePreamble = regexp.MustCompile(`^failed to create task for .*unable to start container process: `)

func shortenError(message string) string { return runtimePreamble.ReplaceAllString(message, "") }

// RestartsAlways reports whether a task of the service is replaced even after it has exited with 0.
func RestartsAlways(s *swarm.Service) bool {
	policy := cmp.Or(s.Spec.TaskTemplate.RestartPolicy, &swarm.RestartPolicy{})
	return !cluster.IsJob(&s.Spec) && (policy.Condition == "" || policy.Condition == swarm.RestartPolicyConditionAny)
}

// passesAheadOfSchedule reports whether the tasks of a service with a health check owe their first pass to an early
// probe, because the check's own first run would not come within the monitor period. Such a pass does not replace that
// period.
func passesAheadOfSchedule(s *swarm.Service) bool {
	check := s.Spec.TaskTemplate.ContainerSpec.Healthcheck
	firstRun := cmp.Or(check.Interval, DefaultHealthInterval)
	if check.StartPeriod > 0 {
		firstRun = min(check.StartPeriod, cmp.Or(check.StartInterval, defaultStartInterval))
	}
	return cluster.IsComposeMode(s.Spec.Labels) && firstRun >= MonitorPeriod(s)
}

// IsUpdating reports whether an update or a rollback of the service is under way.
func IsUpdating(s *swarm.Service) bool {
	return HasUpdateState(s, swarm.UpdateStateUpdating, swarm.UpdateStateRollbackStarted)
}

// UpdateFailed reports whether the service's last update was paused or rolled back.
func UpdateFailed(s *swarm.Service) bool {
	return HasUpdateState(s,
		swarm.UpdateStatePaused, swarm.UpdateStateRollbackPaused, swarm.UpdateStateRollbackCompleted)
}

// HasUpdateState reports whether the service's last update is in one of the states.
func HasUpdateState(s *swarm.Service, states ...swarm.UpdateState) bool {
	return s.UpdateStatus != nil && slices.Contains(states, s.UpdateStatus.State)
}
