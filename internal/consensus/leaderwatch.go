package consensus

import (
	"time"

	"github.com/hashicorp/raft"
)

const (
	// checksPerTimeout is how many times per heartbeat timeout a follower checks for contact with a leader that has
	// been silent for half the timeout.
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
	timer := silenceTimer{timeout: c.cfg.Tuning.Heartbeat}
	tick := time.NewTimer(timer.interval())
	defer tick.Stop()

	for {
		select {
		case <-tick.C:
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

		following := c.raft.State() == raft.Follower && leader != ""
		if timer.advance(following, c.raft.LastContact(), now) {
			c.checkHeartbeatNow()
		}

		if leader == "" {
			tick.Reset(timer.interval())
		} else {
			tick.Reset(timer.untilNextCheck())
		}
	}
}

// silenceTimer measures how long the leader has been silent.
type silenceTimer struct {
	timeout time.Duration

	lastContact time.Time
	lastCheck   time.Time
	silence     time.Duration
}

func (s *silenceTimer) interval() time.Duration { return s.timeout / checksPerTimeout }

// untilNextCheck returns how long to sleep. Checks are rare while the leader is heard, to keep an idle manager idle.
func (s *silenceTimer) untilNextCheck() time.Duration {
	return max(s.timeout/2-s.silence, s.interval())
}

// advance accounts for the time since the previous check. It returns true once per silence, when the timeout is
// crossed.
func (s *silenceTimer) advance(following bool, lastContact, now time.Time) bool {
	elapsed := min(now.Sub(s.lastCheck), s.untilNextCheck()+maxLateIntervals*s.interval())
	before := s.silence
	switch {
	case !following:
		s.silence = 0
	case !lastContact.Equal(s.lastContact):
		s.silence = min(now.Sub(lastContact), elapsed)
	default:
		s.silence += elapsed
	}

	s.lastContact = lastContact
	s.lastCheck = now

	// Raft checks the last contact against the real clock. Wait half an interval extra so that it is sure to agree.
	limit := s.timeout + s.interval()/2
	return before < limit && s.silence >= limit
}
