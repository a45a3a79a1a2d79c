package consensus

import (
	"time"

	"github.com/hashicorp/raft"
)

const (
	// checksPerTimeout is how many times per heartbeat timeout a follower checks for contact with an overdue leader.
	checksPerTimeout = 20
	// maxLateIntervals caps the silence that a check adds by being late. The excess counts as a local stall.
	maxLateIntervals = 2
)

// watchLeader makes a follower start an election as soon as the leader has been silent for the heartbeat timeout.
//
// Raft's own timer keeps running, but contact does not reset it: it fires every one to two timeouts and only then
// checks the last contact. Each follower would notice a dead leader after one to three timeouts, and failover waits
// for the slowest of a quorum. With watchLeader, all notice at about the same time.
func (c *Consensus) watchLeader() {
	timer := newSilenceTimer(c.cfg.Tuning.Heartbeat)
	wake := time.NewTimer(timer.pause)
	defer wake.Stop()

	last := time.Now()
	for {
		select {
		case <-wake.C:
		case <-c.stopWatcher:
			return
		}

		now := time.Now()
		_, leader := c.raft.LeaderWithID()
		switch since := c.leaderlessSince.Load(); {
		case leader != "":
			c.leaderlessSince.Store(nil)
		case since == nil:
			c.leaderlessSince.Store(&now)
		}

		state, contact := c.raft.State(), c.raft.LastContact()
		switch {
		case leader == "":
			timer.reset(timer.interval())
		case state != raft.Follower:
			timer.reset(timer.timeout / 2)
		case timer.advance(contact, now.Sub(contact), now.Sub(last)):
			c.checkHeartbeatNow()
		}

		last = now
		wake.Reset(timer.pause)
	}
}

// silenceTimer measures how long the leader has been silent.
type silenceTimer struct {
	timeout time.Duration
	pause   time.Duration // until the next check is due

	lastContact time.Time
	silence     time.Duration
}

func newSilenceTimer(timeout time.Duration) *silenceTimer {
	return &silenceTimer{timeout: timeout, pause: timeout / checksPerTimeout}
}

// interval is the shortest pause.
func (s *silenceTimer) interval() time.Duration { return s.timeout / checksPerTimeout }

func (s *silenceTimer) reset(pause time.Duration) { s.silence, s.pause = 0, pause }

// advance accounts for the time elapsed since the previous check. age is that of lastContact. It returns true once per
// silence, when the timeout is crossed.
func (s *silenceTimer) advance(lastContact time.Time, age, elapsed time.Duration) bool {
	step := min(elapsed, s.pause+maxLateIntervals*s.interval())
	if !lastContact.Equal(s.lastContact) {
		s.lastContact, s.silence, step = lastContact, 0, min(step, age)
	}

	before := s.silence
	s.silence += step

	s.pause = s.interval()
	if s.silence < s.timeout/4 { // no more than the gap between two heartbeats
		s.pause = s.timeout / 2
	}

	// Raft checks the last contact against the real clock. Wait half an interval extra so that it is sure to agree.
	limit := s.timeout + s.interval()/2
	return before < limit && s.silence >= limit
}
