package consensus

import (
	"time"

	"github.com/hashicorp/raft"
)

const (
	// checksPerTimeout is how often in a heartbeat time-out a follower looks whether it heard its leader.
	checksPerTimeout = 20
	// maxIntervalsPerCheck is how many pauses between two looks count at most: the rest is a stall of this host, not the leader's silence.
	maxIntervalsPerCheck = 3
)

// watchLeader makes a follower stand for election as soon as its leader was silent for the heartbeat time-out. Raft's own
// timer, which goes on beside it, runs without regard to when the leader was heard: it fires after one to two time-outs,
// and if the leader had been heard within the last one then, after one to two more. So a death is noticed after one to three
// time-outs by each follower, and the slowest of a majority decides. With this all notice it at about the same moment.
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

		if timer.advance(c.raft.State() == raft.Follower && leader != "", c.raft.LastContact(), now.Sub(last)) {
			c.checkHeartbeatNow()
		}

		last = now
	}
}

// silenceTimer adds up for how long a leader was not heard.
type silenceTimer struct {
	timeout time.Duration
	maxStep time.Duration // that one pause counts

	lastContact time.Time
	sum         time.Duration
}

// advance takes a look: whether this manager follows a leader, when that one was last heard, and how long ago the last look
// was. It says, once for each silence, that it is long enough.
func (s *silenceTimer) advance(following bool, lastContact time.Time, elapsed time.Duration) bool {
	if !following || !lastContact.Equal(s.lastContact) {
		s.lastContact, s.sum = lastContact, 0
		return false
	}

	before := s.sum
	s.sum += min(elapsed, s.maxStep)
	// Raft itself asks the wall clock, so what was not counted is no loss; a little more is, for the two to agree.
	limit := s.timeout + s.maxStep/maxIntervalsPerCheck/2
	return before < limit && s.sum >= limit
}
