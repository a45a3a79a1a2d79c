package status

import (
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// expectedPorts holds the container ports on which a service's tasks should listen.
type expectedPorts struct {
	routed    []cluster.RoutedPort
	published []uint16
}

func findExpectedPorts(snap Evidence, s *cluster.Service) (ports expectedPorts) {
	if !cluster.WaitsForPorts(s.Spec.Labels) || cluster.IsJob(&s.Spec) {
		return ports
	}

	if snap.Edge() != nil && s.WantsEdge() {
		ports.routed = cluster.RoutedPorts(&s.Spec)
	}
	ports.published = cluster.PublishedTargets(&s.Spec)
	return ports
}

// checkSockets adds a port that a running task does not serve. Its node reports that only while the task is starting.
func (d *diagnosis) checkSockets(t *cluster.Task) {
	if f := t.CheckPorts(d.ports.routed, nil); f != nil {
		d.addForTask(t, *f)
		return
	}

	if f := t.CheckPorts(nil, d.ports.published); f != nil {
		f.Kind = cluster.FindingIdlePort // unlike a route, it may be idle on purpose
		d.addForTask(t, *f)
	}
}

// IsDown reports whether a service should serve and does not: no task runs, or its routes reach none of those that do.
func IsDown(snap Evidence, s *cluster.Service, now time.Time) bool {
	standing := JudgeStanding(snap, s, now, ForPeople)
	if s.JobStatus != nil || standing.Wanted == 0 {
		return false
	}
	return standing.Running == 0 || standing.IsUnreachable
}

// isUnreachable reports whether each running task in the slots is known to refuse a routed port.
func isUnreachable(snap Evidence, s *cluster.Service, slots []Slot) bool {
	routed := findExpectedPorts(snap, s).routed
	serves := func(t *cluster.Task) bool { return IsRunning(snap, t) && t.CheckPorts(routed, nil) == nil }
	return !slices.ContainsFunc(slots, func(slot Slot) bool { return slot.find(serves) != nil })
}
