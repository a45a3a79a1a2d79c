package store

import (
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

const (
	// MaxLead is how far swarm time may be ahead of the wall clock, as it is after a leader with a fast clock. It is
	// the skew that nodes' certificates tolerate. A greater lead is dropped at once.
	MaxLead = 10 * time.Minute
	// slewDivisor slows swarm time by a tenth while it has a lead. One of ten minutes is gone after a hundred, and
	// timers run only slightly long.
	slewDivisor = 10
)

// ClockJump is a step of the clock by more than [MaxLead]. The zero value is none.
type ClockJump struct {
	At time.Time     // what the clock showed afterwards
	By time.Duration // negative if it was set back
}

// swarmClock holds what swarm time is derived from.
type swarmClock struct {
	entryTime time.Time        // the latest time of any entry since the last one that set swarm time back
	appliedAt time.Time        // when entryTime was set, with a monotonic reading
	wallClock func() time.Time // nil means time.Now

	lastWall time.Time // the previous reading of the wall clock
	readAt   time.Time // when that was, with a monotonic reading
	lastJump ClockJump
}

// Now returns swarm time, the clock that stamps log entries. It normally equals the wall clock. A new leader continues
// from its predecessor's last entry even if its own clock is behind, and swarm time then runs slow until the wall
// clock catches up. It goes backward only to drop a lead of more than [MaxLead].
func (s *Store) Now() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.nowLocked()
}

func (s *Store) nowLocked() time.Time {
	wall := s.clock.readWall()
	if s.clock.entryTime.IsZero() {
		return wall
	}

	elapsed := time.Since(s.clock.appliedAt)
	continued := s.clock.entryTime.Add(elapsed - elapsed/slewDivisor).UTC().Round(0)
	lead := continued.Sub(wall)
	if lead <= 0 || lead > MaxLead && !s.predatesSwarmLocked(wall) {
		return wall
	}

	return continued
}

// predatesSwarmLocked reports whether t is before the swarm's creation, as on a host that booted without a clock.
func (s *Store) predatesSwarmLocked(t time.Time) bool {
	sw := s.tables.get(cluster.KindSwarm, cluster.SingletonID)
	return sw != nil && t.Before(sw.GetMeta().CreatedAt)
}

// WallClock returns the host's own time, for comparison with dates from outside the swarm.
func (s *Store) WallClock() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.clock.readWall()
}

// LastClockJump returns the latest jump that this manager has seen, of its own clock or in the log.
func (s *Store) LastClockJump() ClockJump {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.clock.lastJump
}

// SetClock replaces the wall clock. The simulator uses it to make the clock jump.
func (s *Store) SetClock(wall func() time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clock.wallClock = wall
}

// readWall returns the wall clock's time, and notes whether it has jumped since the previous call.
func (c *swarmClock) readWall() time.Time {
	now := time.Now()
	wall := now
	if c.wallClock != nil {
		wall = c.wallClock()
	}
	wall = wall.UTC().Round(0)

	step := wall.Sub(c.lastWall.Add(now.Sub(c.readAt)))
	if !c.readAt.IsZero() && step.Abs() > MaxLead {
		c.lastJump = ClockJump{At: wall, By: step}
	}

	c.lastWall, c.readAt = wall, now
	return wall
}

// observe takes the time of an entry, and reports whether that sets swarm time back. Entries are stamped before they
// are ordered, so a small step back means nothing. The limit is below MaxLead because part of a lead that is dropped
// has passed since the previous entry.
func (c *swarmClock) observe(at time.Time) (setBack bool) {
	step := at.Sub(c.entryTime)
	setBack = step < -MaxLead/2
	if setBack {
		c.lastJump = ClockJump{At: at, By: step}
	}
	if setBack || step > 0 {
		c.entryTime, c.appliedAt = at, time.Now()
	}

	return setBack
}

// redateRecords moves every CreatedAt and UpdatedAt that lies after now to just before it, keeping their order. No
// write can do that. Versions stay, so a manager of an older version, which skips this, still agrees on every conflict.
// The planner reconcile/clock corrects all other times.
func redateRecords(t *tables, now time.Time) {
	var records []cluster.Object
	var dates []time.Time
	for _, kind := range cluster.Kinds() {
		for o := range t.list(kind, "", "") {
			if meta := o.GetMeta(); meta.CreatedAt.After(now) || meta.UpdatedAt.After(now) {
				records = append(records, o)
				dates = append(dates, meta.CreatedAt, meta.UpdatedAt)
			}
		}
	}

	dates = slices.DeleteFunc(dates, func(d time.Time) bool { return !d.After(now) })
	slices.SortFunc(dates, time.Time.Compare)
	redate := func(d *time.Time) {
		if rank, found := slices.BinarySearchFunc(dates, *d, time.Time.Compare); found {
			*d = now.Add(-time.Duration(len(dates) - rank))
		}
	}

	for _, old := range records {
		o := cluster.ShallowCopy(old)
		redate(&o.GetMeta().CreatedAt)
		redate(&o.GetMeta().UpdatedAt)
		t.put(old, o)
	}
}
