package consensus

import (
	"time"

	"github.com/hashicorp/raft"
)

const (
	// checksPerTimeout is how many times per heartbeat timeout a follower checks for contact with the leader.
	checksPerTimeout = 20
	// maxIntervalsPerCheck caps the silence that one late check can add. The excess counts as a local stall.
	maxIntervalsPerCheck = 3
)

// watchLeader makes a follower start an election as soon as the leader has been silent for the heartbeat timeout.
//
// Raft's own timer keeps running, but contact does not reset it: it fires every one to two timeouts and only then
// checks the last contact. Each follower would notice a dead leader after one to three timeouts, and failover waits
// for the slowest of a quorum. With watchLeader, all notice at about the same time.
func (c *Consensus) watchLeader() {
	timeout := c.cfg.Tuning.Heartbeat
	interval := timeout / checksPerTimeout
	tick := time.NewTicker(interval)
	defer tick.Stop()

	timer := silenceTimer{timeout: timeout, maxStep: maxIntervalsPerCheck * interval}
	last := time.Now()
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
		if timer.advance(following, c.raft.LastContact(), now.Sub(last)) {
			c.checkHeartbeatNow()
		}

		last = now
	}
}

// silenceTimer measures how long the leader has been silent.
type silenceTimer struct {
	timeout time.Duration
	maxStep time.Duration // the most that one call of advance adds

	lastContact time.Time
	silence     time.Duration
}

// advance accounts for the time elapsed since the previous check. It returns true once per silence, when the timeout
// is crossed.
func (s *silenceTimer) advance(following bool, lastContact time.Time, elapsed time.Duration) bool {
	if !following || !lastContact.Equal(s.lastContact) {
		s.lastContact, s.silence = lastContact, 0
		return false
	}

	before := s.silence
	s.silence += min(elapsed, s.maxStep)

	// Raft checks the last contact against the real clock. Wait half an interval extra so that it is sure to agree.
	limit := s.timeout + s.maxStep/maxIntervalsPerCheck/2
	return before < limit && s.silence >= limit
}
