package cluster

import (
	"slices"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/lib/timespec"
)

// The service labels that adjust the readiness checks and the update order of a [Behavior].
const (
	// LabelReadyPort, if false, lets a task count as ready although nothing listens on its routed or published ports.
	LabelReadyPort = "shoal.ready.port"
	// LabelReadyTimeout is how long a task may take from its start until it is ready.
	LabelReadyTimeout = "shoal.ready.timeout"
	// LabelOverlap, if true, lets several tasks and versions of a service write to one volume at once. That implies
	// [LabelCompatible].
	LabelOverlap = "shoal.data.overlap"
	// LabelCompatible, if true, means that each version of a service can read the files that another has left. A failed
	// release then goes back whatever it has written.
	LabelCompatible = "shoal.data.compatible"
)

const (
	// DefaultReadyTimeout applies to a service without [LabelReadyTimeout].
	DefaultReadyTimeout = 10 * time.Minute

	minReadyTimeout = time.Second
	maxReadyTimeout = 24 * time.Hour
)

// WaitsForPorts reports whether the labels of a service or task leave the check of its listening ports on.
func WaitsForPorts(serviceLabels map[string]string) bool {
	isOn, err := strconv.ParseBool(serviceLabels[LabelReadyPort])
	return isOn || err != nil
}

// ReadyTimeout returns how long a task with these service labels may take to pass its health check and to listen.
func ReadyTimeout(serviceLabels map[string]string) time.Duration {
	timeout, err := timespec.Duration(serviceLabels[LabelReadyTimeout])
	if err != nil || timeout < minReadyTimeout {
		return DefaultReadyTimeout
	}
	return min(timeout, maxReadyTimeout)
}

func validateReadyLabels(s *swarm.ServiceSpec) error {
	if value, ok := s.Labels[LabelReadyTimeout]; ok {
		timeout, err := timespec.Duration(value)
		if err != nil || timeout < minReadyTimeout || timeout > maxReadyTimeout {
			return invalidArgument("invalid value %q of label %s: must be a duration from 1s to 24h, such as 90s",
				value, LabelReadyTimeout)
		}
	}

	if _, err := ListHTTPPorts(s.Labels); err != nil {
		return err
	}
	if err := validateReadyPath(s.Labels); err != nil {
		return err
	}
	return validateQueueLabel(s)
}

// AllowsOverlap reports whether a service has [LabelOverlap] set to true.
func AllowsOverlap(spec *swarm.ServiceSpec) bool {
	allowed, _ := strconv.ParseBool(spec.Labels[LabelOverlap]) // validated with the spec
	return allowed
}

// DefaultsToStartFirst reports whether a service that sets no update order starts a new task before it stops the old
// task, given room for both. That requires a route, and nothing that only one task can have at a time.
func DefaultsToStartFirst(spec *swarm.ServiceSpec) bool {
	isOnlyWriter := WritesData(&spec.TaskTemplate) && !AllowsOverlap(spec)
	isExclusive := isOnlyWriter || len(HostPorts(spec.EndpointSpec)) > 0 || HasFixedAddress(&spec.TaskTemplate)
	return IsComposeMode(spec.Labels) && labels.WantEdge(spec.Labels) && !isExclusive
}

// HasCompatibleData reports whether a service's labels say that its versions can read each other's files.
func HasCompatibleData(spec *swarm.ServiceSpec) bool {
	isCompatible, _ := strconv.ParseBool(spec.Labels[LabelCompatible]) // validated with the spec
	return isCompatible || AllowsOverlap(spec)
}

// sameImage reports whether two references name the same image. Two tags with one digest do.
func sameImage(a, b string) bool {
	_, digestA := SplitDigest(a)
	_, digestB := SplitDigest(b)
	return a == b || (digestA != "" && digestA == digestB)
}

// WritesData reports whether the tasks of a template can write to files that outlast them.
func WritesData(template *swarm.TaskSpec) bool {
	return template.ContainerSpec != nil && slices.ContainsFunc(template.ContainerSpec.Mounts, HoldsData)
}

// HoldsData reports whether a mount is writable, and its files outlast the task.
func HoldsData(m mount.Mount) bool {
	isNamedVolume := m.Type == mount.TypeVolume && m.Source != ""
	return !m.ReadOnly && (isNamedVolume || m.Type == mount.TypeBind)
}
