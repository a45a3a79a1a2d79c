package consensus

import (
	"time"

	"github.com/hashicorp/raft"

	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// checksPerTimeout is how many times per heartbeat timeout a follower checks for contact with an overdue leader.
	checksPerTimeout = 20
	// maxLateIntervals caps the silence that a check adds by being late. The excess counts as a local stall.
	maxLateIntervals = 2
	// quietBeats is the number of heartbeats from one check of a live leader to the next, which thus falls on a moment
	// when the follower wakes anyway.
	quietBeats = 3
)

// watchLeader makes a follower start an election as soon as the leader has been silent for the heartbeat timeout.
//
// Raft's own timer keeps running, but contact does not reset it: it fires every one to two timeouts and only then
// checks the last contact. Each follower would notice a dead leader after one to three timeouts, and failover waits
// for the slowest of a quorum. With watchLeader, all notice at about the same time.
//
// On the leader, it keeps the next heartbeats waiting at the [beatGate].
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

		// A manager that cannot write wins elections, and steps down at its first entry.
		leadsInVain := string(leader) == c.cfg.NodeID && c.WriteFailure() != nil
		switch since := c.leaderlessSince.Load(); {
		case leader != "" && !leadsInVain:
			c.leaderlessSince.Store(nil)
		case since == nil:
			c.leaderlessSince.Store(&now)
		}

		group := c.raft.GetConfiguration().Configuration()
		timer.delay = staggerElection(group, raft.ServerID(c.cfg.NodeID), leader, timer.interval()*3/2)

		state, contact := c.raft.State(), c.raft.LastContact()
		switch {
		case leader == "":
			timer.reset(timer.interval())
		case state == raft.Leader && len(group.Servers) > 1:
			c.checkHeartbeatNow()
			timer.reset(wait.UntilTick(now, c.transport.beat.period))
		case state != raft.Follower:
			timer.reset(wait.UntilTick(now, timer.timeout/2))
		case timer.advance(contact, now.Sub(contact), now.Sub(last)):
			c.checkHeartbeatNow()
		}

		last = now
		wake.Reset(timer.pause)
	}
}

// staggerElection returns how much longer than the first follower this one waits for the leader. All hear it at the
// same moment, and would split the vote if they timed out together. The one that completes a quorum waits for span,
// which should exceed the time that a request for a vote takes to arrive.
func staggerElection(group raft.Configuration, self, leader raft.ServerID, span time.Duration) time.Duration {
	var followers, ahead time.Duration
	for _, s := range group.Servers {
		if s.Suffrage != raft.Voter || s.ID == leader {
			continue
		}

		followers++
		if s.ID < self {
			ahead++
		}
	}

	return 2 * span * ahead / max(followers, 1)
}

// silenceTimer measures how long the leader has been silent.
type silenceTimer struct {
	timeout time.Duration
	delay   time.Duration // added to the timeout
	pause   time.Duration // until the next check is due

	lastContact time.Time
	silence     time.Duration
	expired     bool
}

func newSilenceTimer(timeout time.Duration) *silenceTimer {
	return &silenceTimer{timeout: timeout, pause: timeout / checksPerTimeout}
}

// interval is the pause between checks of an overdue leader.
func (s *silenceTimer) interval() time.Duration { return s.timeout / checksPerTimeout }

func (s *silenceTimer) reset(pause time.Duration) { s.silence, s.pause = 0, pause }

// advance accounts for the time elapsed since the previous check. age is that of lastContact. It returns true once per
// silence, when the timeout is crossed.
func (s *silenceTimer) advance(lastContact time.Time, age, elapsed time.Duration) bool {
	step := min(elapsed, s.pause+maxLateIntervals*s.interval())
	if !lastContact.Equal(s.lastContact) {
		s.lastContact, s.silence, step = lastContact, 0, min(step, age)
	}

	s.silence += step

	// Raft checks the last contact against the real clock. It is sure to agree, as the silence never exceeds the age.
	limit := s.timeout + s.delay
	switch {
	case s.silence < s.timeout/4: // no more than the gap between two heartbeats
		s.pause = quietBeats*s.timeout/beatsPerTimeout - s.silence
	case s.silence < limit:
		s.pause = min(s.interval(), limit-s.silence)
	default:
		s.pause = s.interval()
	}

	wasExpired := s.expired
	s.expired = s.silence >= limit
	return s.expired && !wasExpired
}
