package dispatch

import (
	"context"
	"runtime"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
)

// A manager is deaf while it is not given the CPU, or keeps connections waiting. That time does not count as any
// node's silence.
const (
	// hearingCheckInterval is how often a manager checks itself.
	hearingCheckInterval = time.Second
	// maxCheckDelay is how late a check may be before all the time since the previous one counts as deaf.
	maxCheckDelay = 500 * time.Millisecond
)

// deafClock adds up the time in which the managers were deaf. livenessTracker.mu guards it.
type deafClock struct {
	total     time.Duration // until checkedAt
	checkedAt time.Time     // zero before the first check
	crowdedAt time.Time     // when some manager last said that it keeps connections waiting
}

// read returns the total until now. It needs no check first, since a planner may be the first to run after a pause.
func (c *deafClock) read(now time.Time) time.Duration {
	since := now.Sub(c.checkedAt)
	crowded := c.checkedAt.Sub(c.crowdedAt) < livenessReportInterval+maxCheckDelay
	if !c.checkedAt.IsZero() && (crowded || since > hearingCheckInterval+maxCheckDelay) {
		return c.total + since
	}
	return c.total
}

// check closes an interval and begins the next.
func (c *deafClock) check(now time.Time, crowded bool) {
	c.total, c.checkedAt = c.read(now), now
	if crowded {
		c.crowdedAt = now
	}
}

// runHearingChecks keeps the deaf clock until ctx is done.
func (s *Server) runHearingChecks(ctx context.Context) error {
	for {
		crowded := s.cfg.IsCrowded()
		s.liveness.mu.Lock()
		s.liveness.deaf.check(time.Now(), crowded)
		s.liveness.mu.Unlock()

		select {
		case <-wait.Tick(hearingCheckInterval):
			runtime.Gosched() // a timer jumps the queue in which heartbeats wait for the CPU
		case <-ctx.Done():
			return nil
		}
	}
}

// DeafTime returns for how much of a node's present silence the managers were too slow to hear it. It is meaningful
// only on the leader.
func (s *Server) DeafTime(nodeID string) time.Duration {
	l := &s.liveness
	l.mu.Lock()
	defer l.mu.Unlock()

	before := l.deafBeforeTerm
	if contact := l.nodes[nodeID]; contact != nil {
		before = max(before, contact.deafBefore)
	}
	return l.deaf.read(time.Now()) - before
}
