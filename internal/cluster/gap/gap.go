// Package gap describes a planned gap: the time in which a service has no ready task because Shoal is replacing the
// last one. New connections and requests wait through it instead of being refused.
// See docs/internals/design/readiness.md.
//
// The service planner opens and closes a gap. Each node counts its length from the moment that it learns of it, so no
// two clocks are compared, and the waiting ends even if the managers are gone.
package gap

import "time"

// Gap is one planned gap of a service. The zero value means that there is none. Gaps can be compared with ==.
type Gap struct {
	// Start is when the gap began, in milliseconds of swarm time since 1970. It tells two gaps of a service apart.
	Start int64
	// Length is how long new connections wait at most.
	Length time.Duration
	// InternalLength is the same for other services. Only managers of level 7 make it shorter than Length.
	InternalLength time.Duration
}

// IsOpen reports whether there is a gap.
func (g Gap) IsOpen() bool { return g != Gap{} }

// End returns when the gap ends at the latest, in swarm time.
func (g Gap) End() time.Time { return time.UnixMilli(g.Start).Add(g.Length) }

// Extend returns the gap with d added to its length.
func (g Gap) Extend(d time.Duration) Gap {
	return Gap{Start: g.Start, Length: g.Length + d, InternalLength: g.InternalLength + d}
}

// Covers reports whether a moment of swarm time lies within the gap. A clock that was set back ends the gap.
func (g Gap) Covers(now time.Time) bool { return now.UnixMilli() >= g.Start && now.Before(g.End()) }
