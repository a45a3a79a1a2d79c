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

func sleepMark(o cluster.Object) string {
	if s := o.(*cluster.Service); s.Sleep != nil || cluster.MaySleep(&s.Spec) {
		return bySleep
	}
	return ""
}
