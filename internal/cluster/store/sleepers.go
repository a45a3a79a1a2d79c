package store

import (
	"iter"

	"shoal.dev/shoal/internal/cluster"
)

const bySleep = "sleep"

// Sleepers returns the services that may sleep, or have yet to wake.
func (s *Snapshot) Sleepers() iter.Seq[*cluster.Service] {
	return listByIndex[*cluster.Service](s, bySleep, bySleep)
}

// HasDormantServices reports whether services of a stack are falling asleep, asleep or waking.
func (s *Snapshot) HasDormantServices(stack string) bool {
	for svc := range s.Sleepers() {
		if svc.Sleep.IsDormant() && svc.Spec.Labels[cluster.LabelStack] == stack {
			return true
		}
	}
	return false
}

func sleepMark(o cluster.Object) string {
	if s := o.(*cluster.Service); s.Sleep != nil || cluster.MaySleep(&s.Spec) {
		return bySleep
	}
	return ""
}
