package cluster

import (
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/timespec"
)

// Service labels that make an update try its template on a few extra tasks first.
const (
	LabelCanary        = "shoal.canary"         // how many canaries; 0 for none
	LabelCanaryShare   = "shoal.canary.share"   // their share of the edge's requests, such as 10%
	LabelCanaryPromote = "shoal.canary.promote" // a duration, or PromoteManually
)

// LabelCanaryTask marks a canary in the API, with the value "true".
const LabelCanaryTask = "shoal.canary-task"

const (
	// PromoteManually is the value of [LabelCanaryPromote] with which only a user promotes.
	PromoteManually = "manual"
	// DefaultPromoteAfter applies where no [LabelCanaryPromote] is set.
	DefaultPromoteAfter = 5 * time.Minute
	// MaxCanaryShare is the largest share of the requests that canaries get.
	MaxCanaryShare = 0.5
	// MaxCanaryStop is how long the canaries' time may stand still before the update is rolled back.
	MaxCanaryStop = 15 * time.Minute

	minCanaryShare = 0.001
	maxCanaries    = 100
)

// CanarySettings holds a service's parsed labels for canaries.
type CanarySettings struct {
	// Tasks is the number of canaries, at least 1.
	Tasks int
	// Share is from 0 to [MaxCanaryShare]. 0 means their share of the tasks.
	Share float64
	// PromoteAfter is how long the canaries must do well. It is 0 if only a user promotes them.
	PromoteAfter time.Duration
}

// Canary is the state of an update with canaries, from when it is stored until its rollout ends. Meanwhile the
// service's PreviousSpec does not change. It passes through three phases:
//
//  1. It is zero while the service waits for its hooks or has no replicas.
//  2. During the canary phase ([Service.InCanaryPhase]), only the canaries have the new template.
//  3. After the promotion, the template is rolled out as any other, and the canaries serve until that ends.
type Canary struct {
	// StartedAt is when the canary phase began. Another value means another canary phase, whose time and scores start
	// again.
	StartedAt time.Time `json:"StartedAt,omitzero"`
	// Tasks is the number of canaries, and Share the probability with which the edge draws them for a request. Both are
	// fixed when the canary phase begins.
	Tasks int     `json:",omitempty"`
	Share float64 `json:",omitempty"`
	// Promotion says how the canaries were promoted, as in "promoted by hand". It is empty until then.
	Promotion string `json:",omitempty"`
}

// AwaitsPromotion reports whether the service's template is kept from its ordinary slots until canaries are promoted.
func (s *Service) AwaitsPromotion() bool { return s.Canary != nil && s.Canary.Promotion == "" }

// InCanaryPhase reports whether the service's canaries are meant to run and to be judged.
func (s *Service) InCanaryPhase() bool { return s.AwaitsPromotion() && !s.Canary.StartedAt.IsZero() }

// IsCanary reports whether the task is an extra one, with which an update tries its template.
func (t *Task) IsCanary() bool { return t.Canary }

// TaskUnwatchedMessage is the Status.Message of a task that has failed while its node's daemon was not running, as in a
// reboot. That says nothing about its template.
const TaskUnwatchedMessage = "ended while its daemon was not running"

// FailedUnwatched reports whether the task has failed with [TaskUnwatchedMessage].
func (t *Task) FailedUnwatched() bool { return t.Status.Message == TaskUnwatchedMessage }

// WantsCanaries reports whether the service's labels ask for canaries, be their values valid or not.
func WantsCanaries(spec *swarm.ServiceSpec) bool {
	value, ok := spec.Labels[LabelCanary]
	n, err := strconv.Atoi(strings.TrimSpace(value))
	return ok && (err != nil || n != 0)
}

// CanariesOf parses the labels of spec. It returns nil, nil if the service asks for no canaries.
func CanariesOf(spec *swarm.ServiceSpec) (*CanarySettings, error) {
	count, hasCount := spec.Labels[LabelCanary]
	if !hasCount {
		for _, label := range []string{LabelCanaryShare, LabelCanaryPromote} {
			if _, ok := spec.Labels[label]; ok {
				return nil, invalidArgument("label %s: the service has no canaries: set the label %s, or use "+
					"--update-canary", label, LabelCanary)
			}
		}
		return nil, nil
	}

	tasks, err := strconv.Atoi(strings.TrimSpace(count))
	if err != nil || tasks < 0 || tasks > maxCanaries {
		return nil, invalidArgument("label %s: %q: must be a number from 0 to %d", LabelCanary, count, maxCanaries)
	}

	settings := &CanarySettings{Tasks: tasks, PromoteAfter: DefaultPromoteAfter}
	if value, ok := spec.Labels[LabelCanaryShare]; ok {
		settings.Share, err = parseCanaryShare(value)
		if err != nil {
			return nil, err
		}
	}
	if value, ok := spec.Labels[LabelCanaryPromote]; ok {
		settings.PromoteAfter, err = parsePromotion(value)
		if err != nil {
			return nil, err
		}
	}

	if tasks == 0 {
		return nil, nil
	}
	return settings, nil
}

// parseCanaryShare reads a percentage, with or without its sign, and returns a fraction. Without the sign, a value
// below 1 is refused: it was probably meant as a fraction.
func parseCanaryShare(value string) (float64, error) {
	number, hasSign := strings.CutSuffix(strings.TrimSpace(value), "%")
	percent, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
	share := percent / 100
	if err != nil || math.IsNaN(share) || share < minCanaryShare || share > MaxCanaryShare || percent < 1 && !hasSign {
		return 0, invalidArgument("label %s: %q: must be a percentage from %g%% to %g%%, such as 10%%",
			LabelCanaryShare, value, 100*minCanaryShare, 100*MaxCanaryShare)
	}
	return share, nil
}

func parsePromotion(value string) (time.Duration, error) {
	text := strings.TrimSpace(value)
	if strings.EqualFold(text, PromoteManually) {
		return 0, nil
	}

	after, err := timespec.Duration(text)
	if err != nil || after <= 0 {
		return 0, invalidArgument("label %s: %q: must be a time such as 5m, or %s", LabelCanaryPromote, value,
			PromoteManually)
	}
	return after, nil
}

// ShareAmong returns the share of the requests for canaries that run beside this many replicas.
func (c *CanarySettings) ShareAmong(replicas uint64) float64 {
	if c.Share > 0 {
		return c.Share
	}
	return min(float64(c.Tasks)/(float64(c.Tasks)+float64(replicas)), MaxCanaryShare)
}

func validateCanaries(spec *swarm.ServiceSpec) error {
	settings, err := CanariesOf(spec)
	if settings == nil {
		return err
	}

	if obstacle := findCanaryObstacle(spec); obstacle != "" {
		return invalidArgument("service %s cannot have canaries: %s, or remove the label %s (--update-canary 0)",
			spec.Name, obstacle, LabelCanary)
	}
	return nil
}

// findCanaryObstacle returns why a service cannot run extra tasks of another version, and a way out, or "".
func findCanaryObstacle(spec *swarm.ServiceSpec) string {
	switch m := spec.Mode; {
	case IsJob(spec):
		return "a job has no rolling update: make it a replicated service"
	case m.Global != nil:
		return "a global service has no extra tasks: make it a replicated one"
	case len(HostPorts(spec.EndpointSpec)) > 0:
		return "it publishes a port in host mode: publish it on the routing mesh"
	case spec.TaskTemplate.ContainerSpec == nil:
		return ""
	}

	for _, m := range spec.TaskTemplate.ContainerSpec.Mounts {
		switch {
		case m.Type != mount.TypeVolume || m.Source == "", IsSlotVolume(spec.Name, m): // a canary's slot has its own
		case !m.ReadOnly:
			return "two versions would write to the volume " + m.Source + ": mount it read-only"
		case strings.Contains(m.Source, ".Task.Slot"):
			return "an extra slot would get an empty volume " + m.Source + ": share one volume"
		}
	}
	return ""
}
