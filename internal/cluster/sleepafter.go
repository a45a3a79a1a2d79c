package cluster

import (
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/lib/timespec"
)

// LabelSleepAfter lets a service sleep when its stack has not been used for that long.
const LabelSleepAfter = "shoal.sleep-after"

// The bounds of [LabelSleepAfter]. Nodes measure their tasks every ten seconds.
const (
	MinSleepAfter = 10 * time.Second
	maxSleepAfter = 30 * 24 * time.Hour
)

// SleepAfter returns how long the service's stack must be idle before the service sleeps, or 0 if it never does.
func SleepAfter(spec *swarm.ServiceSpec) time.Duration {
	value, hasLabel := spec.Labels[LabelSleepAfter]
	if !hasLabel || spec.Labels[LabelStack] == "" || IsJob(spec) { // an older version has stored any label
		return 0
	}

	after, _ := parseSleepAfter(value)
	return after
}

// MaySleep reports whether the service sleeps when its stack is idle.
func MaySleep(spec *swarm.ServiceSpec) bool { return SleepAfter(spec) > 0 }

// parseSleepAfter returns the value of [LabelSleepAfter], which is 0 if sleep is turned off.
func parseSleepAfter(value string) (after time.Duration, isValid bool) {
	value = strings.TrimSpace(value)
	if strings.EqualFold(value, "off") || strings.EqualFold(value, "false") || value == "0" {
		return 0, true
	}

	after, err := timespec.Duration(value)
	if err != nil || !isValidSleepAfter(after) {
		return 0, false
	}
	return after, true
}

func isValidSleepAfter(after time.Duration) bool {
	return after == 0 || (after >= MinSleepAfter && after <= maxSleepAfter)
}

func validateSleepLabel(s *swarm.ServiceSpec) error {
	value, hasLabel := s.Labels[LabelSleepAfter]
	if !hasLabel {
		return nil
	}

	switch after, isValid := parseSleepAfter(value); {
	case !isValid:
		return invalidArgument("invalid value %.70q of label %s: must be off, or a duration from 10s to 30d",
			value, LabelSleepAfter)
	case after > 0 && s.Labels[LabelStack] == "":
		return invalidArgument("label %s needs a stack, whose services sleep together: deploy service %s "+
			"from a Compose file", LabelSleepAfter, s.Name)
	case after > 0 && IsJob(s):
		return invalidArgument("job %s cannot have the label %s: remove it, since each run of a job wakes its stack",
			s.Name, LabelSleepAfter)
	}
	return nil
}

// IsAsleep reports whether the service has no running task on purpose. That ends as soon as it is changed or asked for,
// although its tasks may not start at once.
func (s *Service) IsAsleep() bool {
	return s.Sleep.Is(sleep.Asleep) && s.Sleep.SpecVersion == s.Version.Index && s.Sleep.Cause == ""
}

// SleepRoute returns what the edge needs to know of the service's sleep.
func (s *Service) SleepRoute() sleep.Route {
	if !MaySleep(&s.Spec) && s.Sleep == nil {
		return sleep.Route{}
	}

	// The request that wakes a stack must wait, even if those of a planned gap do not.
	timeout, _ := parseQueueTimeout(s.Spec.Labels[LabelQueueTimeout])
	route := sleep.Route{Patience: max(timeout, defaultQueueTimeout)}
	if s.Sleep.IsDormant() {
		route.Nap, route.IsAsleep = s.Sleep.Nap, !s.Sleep.Is(sleep.Waking) || s.Sleep.AwaitsStack
		route.Patience += s.Sleep.StopTime
		route.HasTrouble = s.Sleep.HasTrouble || s.Sleep.Shortage != ""
	}
	return route
}
