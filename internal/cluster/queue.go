package cluster

import (
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/gap"
	"shoal.dev/shoal/internal/lib/timespec"
)

// LabelQueueTimeout is how long new connections wait while Shoal replaces a service's last ready task.
const LabelQueueTimeout = "shoal.queue.timeout"

const (
	defaultQueueTimeout = 30 * time.Second

	// MaxQueueTimeout is about as long as Linux repeats its attempt to connect.
	MaxQueueTimeout = 2 * time.Minute
)

// NewGap returns the planned gap of a service that loses its last ready task now. It returns the zero value if the
// service's connections do not wait.
func NewGap(spec *swarm.ServiceSpec, now time.Time) gap.Gap {
	timeout := QueueTimeout(spec)
	if timeout == 0 {
		return gap.Gap{}
	}
	return gap.Gap{Start: now.UnixMilli(), Length: timeout, InternalLength: timeout}
}

// QueueTimeout returns how long new connections wait for the service's next task, or 0 if they do not.
func QueueTimeout(spec *swarm.ServiceSpec) time.Duration {
	value, hasLabel := spec.Labels[LabelQueueTimeout]
	switch {
	case IsJob(spec):
		return 0
	case hasLabel:
		timeout, _ := parseQueueTimeout(value) // validated with the spec
		return timeout
	case IsComposeMode(spec.Labels):
		return defaultQueueTimeout
	}
	return 0
}

// parseQueueTimeout returns the value of [LabelQueueTimeout], which is 0 if the waiting is turned off.
func parseQueueTimeout(value string) (timeout time.Duration, isValid bool) {
	if strings.EqualFold(value, "off") || strings.EqualFold(value, "false") || value == "0" {
		return 0, true
	}

	timeout, err := timespec.Duration(value)
	isInRange := timeout == 0 || (timeout >= time.Second && timeout <= MaxQueueTimeout)
	if err != nil || !isInRange {
		return 0, false
	}
	return timeout, true
}

func validateQueueLabel(s *swarm.ServiceSpec) error {
	value, hasLabel := s.Labels[LabelQueueTimeout]
	if _, isValid := parseQueueTimeout(value); hasLabel && !isValid {
		return invalidArgument("invalid value %q of label %s: must be off, or a duration from 1s to 2m",
			value, LabelQueueTimeout)
	}
	return nil
}
