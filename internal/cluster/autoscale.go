package cluster

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/timespec"
)

// Service labels that configure autoscaling. Meanings and defaults follow Kubernetes' HorizontalPodAutoscaler where
// it has an equivalent.
const (
	labelAutoscale       = "shoal.autoscale."
	LabelScaleMin        = labelAutoscale + "min"         // minimum replicas, at least 1; default 1
	LabelScaleMax        = labelAutoscale + "max"         // maximum replicas; enables autoscaling
	LabelScaleCPU        = labelAutoscale + "cpu"         // target in percent of the reservation, or else the limit
	labelScaleMem        = labelAutoscale + "memory"      // target in percent of the reservation, or else the limit
	labelScaleConns      = labelAutoscale + "connections" // target in new mesh connections per second per task
	LabelScaleUpWindow   = labelAutoscale + "up-window"   // stabilization window for scaling up; default 0s
	LabelScaleDownWindow = labelAutoscale + "down-window" // stabilization window for scaling down; default 5m
	labelScaleUpStep     = labelAutoscale + "up-step"     // most replicas added at once; default max(4, current)
	labelScaleDownStep   = labelAutoscale + "down-step"   // most replicas removed at once; default unlimited
	labelScaleTolerance  = labelAutoscale + "tolerance"   // allowed deviation from the target; default 0.1
)

const (
	maxReplicas       = 10_000
	maxScaleWindow    = time.Hour
	defaultDownWindow = 5 * time.Minute
	defaultTolerance  = 0.1
	maxPercent        = 10_000
	maxConnections    = 1_000_000
	maxScalePoints    = 512 // a one-hour window needs 240
	maxScaleDecisions = 10
)

// Autoscale holds a service's parsed autoscaling labels.
type Autoscale struct {
	Min, Max             uint64
	CPU, Memory          float64 // targets in percent of PerCPU and PerMemory; 0 means none
	Connections          float64 // target in new connections per second per task; 0 means none
	PerCPU, PerMemory    int64   // the nanoCPUs and bytes that count as 100%
	UpWindow, DownWindow time.Duration
	UpStep, DownStep     uint64 // 0 means the default
	Tolerance            float64
}

// AutoscaleOf parses the autoscaling labels of spec. It returns nil, nil if the service is scaled manually.
func AutoscaleOf(spec *swarm.ServiceSpec) (*Autoscale, error) {
	if !Autoscales(spec) {
		for l := range spec.Labels {
			if strings.HasPrefix(l, labelAutoscale) {
				return nil, invalidArgument("label %s: the service has no label %s", l, LabelScaleMax)
			}
		}

		return nil, nil
	}

	if spec.Mode.Global != nil || IsJob(spec) {
		return nil, invalidArgument("label %s: only replicated services are scaled", LabelScaleMax)
	}

	a := &Autoscale{Min: 1, DownWindow: defaultDownWindow, Tolerance: defaultTolerance}
	for l, v := range spec.Labels {
		if !strings.HasPrefix(l, labelAutoscale) {
			continue
		}
		if err := a.parseLabel(l, v); err != nil {
			return nil, err
		}
	}

	if a.Min > a.Max {
		return nil, invalidArgument("label %s: %d is more than %s, which is %d",
			LabelScaleMin, a.Min, LabelScaleMax, a.Max)
	}
	if a.CPU == 0 && a.Memory == 0 && a.Connections == 0 {
		return nil, invalidArgument("label %s: there is no target: set %s, %s or %s",
			LabelScaleMax, LabelScaleCPU, labelScaleMem, labelScaleConns)
	}
	if a.Connections > 0 && !publishesOnMesh(spec) {
		return nil, invalidArgument(
			"label %s: the service publishes no port on the routing mesh, where connections are counted",
			labelScaleConns)
	}

	if r := spec.TaskTemplate.Resources; r != nil {
		if r.Limits != nil {
			a.PerCPU = r.Limits.NanoCPUs
			a.PerMemory = r.Limits.MemoryBytes
		}

		if r.Reservations != nil && r.Reservations.NanoCPUs > 0 {
			a.PerCPU = r.Reservations.NanoCPUs
		}

		if r.Reservations != nil && r.Reservations.MemoryBytes > 0 {
			a.PerMemory = r.Reservations.MemoryBytes
		}
	}

	if a.CPU > 0 && a.PerCPU == 0 {
		return nil, invalidArgument("label %s: a percentage needs a CPU reservation or limit", LabelScaleCPU)
	}
	if a.Memory > 0 && a.PerMemory == 0 {
		return nil, invalidArgument("label %s: a percentage needs a memory reservation or limit", labelScaleMem)
	}

	return a, nil
}

// parseLabel parses one label into a.
func (a *Autoscale) parseLabel(label, value string) error {
	parseCount := func(dst *uint64) error {
		n, err := strconv.ParseUint(value, 10, 64)
		if err != nil || n < 1 || n > maxReplicas {
			return invalidArgument("label %s: %q: must be a number from 1 to %d", label, value, maxReplicas)
		}

		*dst = n
		return nil
	}

	parsePercent := func(dst *float64) error {
		n, err := strconv.ParseFloat(strings.TrimSuffix(value, "%"), 64)
		if err != nil || !(n >= 1 && n <= maxPercent) {
			return invalidArgument("label %s: %q: must be a percentage from 1 to %d", label, value, maxPercent)
		}

		*dst = n
		return nil
	}

	parseWindow := func(dst *time.Duration) error {
		d, err := timespec.Duration(value)
		if err != nil || d < 0 || d > maxScaleWindow {
			return invalidArgument("label %s: %q: must be a duration from 0s to %s", label, value, maxScaleWindow)
		}

		*dst = d
		return nil
	}

	switch label {
	case LabelScaleMin:
		return parseCount(&a.Min)
	case LabelScaleMax:
		return parseCount(&a.Max)
	case LabelScaleCPU:
		return parsePercent(&a.CPU)
	case labelScaleMem:
		return parsePercent(&a.Memory)
	case labelScaleConns:
		n, err := strconv.ParseFloat(value, 64)
		if err != nil || !(n > 0 && n <= maxConnections) {
			return invalidArgument("label %s: %q: must be connections per second, more than 0 and at most %d",
				label, value, maxConnections)
		}

		a.Connections = n
		return nil
	case LabelScaleUpWindow:
		return parseWindow(&a.UpWindow)
	case LabelScaleDownWindow:
		return parseWindow(&a.DownWindow)
	case labelScaleUpStep:
		return parseCount(&a.UpStep)
	case labelScaleDownStep:
		return parseCount(&a.DownStep)
	case labelScaleTolerance:
		t, err := strconv.ParseFloat(value, 64)
		if err != nil || !(t >= 0 && t < 1) {
			return invalidArgument("label %s: %q: must be a number from 0 to less than 1", label, value)
		}

		a.Tolerance = t
		return nil
	}

	return invalidArgument("label %s: unknown autoscaling label", label)
}

// publishesOnMesh reports whether spec publishes a port on the routing mesh.
func publishesOnMesh(spec *swarm.ServiceSpec) bool {
	return spec.EndpointSpec != nil && slices.ContainsFunc(spec.EndpointSpec.Ports, func(p swarm.PortConfig) bool {
		return p.PublishMode != swarm.PortConfigPublishModeHost
	})
}

// Autoscales reports whether spec enables autoscaling. It does not validate the labels.
func Autoscales(spec *swarm.ServiceSpec) bool {
	_, ok := spec.Labels[LabelScaleMax]
	return ok
}

func validateAutoscale(s *swarm.ServiceSpec) error {
	_, err := AutoscaleOf(s)
	return err
}

// Replicas returns the desired replica count of a replicated service: the count in its spec or, with autoscaling, the
// autoscaler's choice clamped to the bounds. A service scaled to 0 stays there until a user scales it up.
func (s *Service) Replicas() uint64 {
	n := uint64(1)
	if m := s.Spec.Mode.Replicated; m != nil && m.Replicas != nil {
		n = *m.Replicas
	}

	if n == 0 || !Autoscales(&s.Spec) {
		return n
	}

	a, err := AutoscaleOf(&s.Spec)
	if err != nil {
		return n
	}

	if s.Scale != nil {
		n = s.Scale.Replicas
	}

	return min(max(n, a.Min), a.Max)
}

// ScaleStatus holds the autoscaler's state for a service.
type ScaleStatus struct {
	// Replicas is the current replica count.
	Replicas uint64
	// ChangedAt is when Replicas last changed.
	ChangedAt time.Time `json:"ChangedAt,omitzero"`
	// Wanted holds the replica counts computed from usage, oldest first. Each applies until the next. The history
	// covers the longer stabilization window.
	Wanted []ScalePoint `json:",omitempty"`
	// Decisions holds the most recent changes, oldest first.
	Decisions []ScaleDecision `json:",omitempty"`
}

// ScalePoint is the replica count that usage called for, starting at a given time.
type ScalePoint struct {
	At       time.Time
	Replicas uint64
}

// ScaleDecision records a change of the replica count.
type ScaleDecision struct {
	At     time.Time
	From   uint64
	To     uint64
	Reason string
}

// RecordWanted records that n replicas are wanted from now on and drops history older than window. It reports whether n
// differs from the last recorded count; if not, it does nothing.
func (s *ScaleStatus) RecordWanted(n uint64, now time.Time, window time.Duration) bool {
	if l := len(s.Wanted); l > 0 && s.Wanted[l-1].Replicas == n {
		return false
	}

	s.Wanted = append(s.Wanted, ScalePoint{At: now, Replicas: n})
	for len(s.Wanted) > 1 && (!s.Wanted[1].At.After(now.Add(-window)) || len(s.Wanted) > maxScalePoints) {
		s.Wanted = s.Wanted[1:]
	}

	return true
}

// WantedRange returns the lowest and highest replica counts wanted since the given time.
func (s *ScaleStatus) WantedRange(since time.Time) (least, most uint64) {
	least = math.MaxUint64
	for i, p := range s.Wanted {
		if i+1 < len(s.Wanted) && !s.Wanted[i+1].At.After(since) {
			continue // this point is outside the window
		}
		least, most = min(least, p.Replicas), max(most, p.Replicas)
	}

	return least, most
}

// SetReplicas sets the replica count and records the decision.
func (s *ScaleStatus) SetReplicas(n uint64, now time.Time, reason string) {
	s.Decisions = append(s.Decisions, ScaleDecision{
		At:     now,
		From:   s.Replicas,
		To:     n,
		Reason: reason,
	})
	if over := len(s.Decisions) - maxScaleDecisions; over > 0 {
		s.Decisions = s.Decisions[over:]
	}

	s.Replicas = n
	s.ChangedAt = now
}

// Usage holds a task's recent resource usage. It is volatile and never goes through Raft.
type Usage struct {
	// At is when it was measured.
	At time.Time
	// NanoCPUs is the average CPU usage since the previous measurement, in billionths of a CPU.
	NanoCPUs int64
	// MemoryBytes excludes memory that the kernel can reclaim immediately.
	MemoryBytes int64
	// Connections is the average number of new routing mesh connections per second since the previous measurement.
	Connections float64
}
