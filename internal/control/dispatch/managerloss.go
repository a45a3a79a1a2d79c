package dispatch

import (
	"maps"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// managerLossTime returns how long workers may take to leave a manager that is lost without a reset.
func managerLossTime(period time.Duration) time.Duration {
	const (
		linkTimeout   = 5 * time.Second // ends the session with a silent manager
		rejectedBeats = 2               // end the session with one that is cut off from the leader
		redialTime    = 3 * time.Second
	)
	return max(linkTimeout, (cutOffPeriods+rejectedBeats)*period) + redialTime
}

// noteFollower notes when a follower has reported. It also forgets the followers past livenessRetention.
func (l *livenessTracker) noteFollower(id string, at time.Time, crowded bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if crowded {
		l.deaf.crowdedAt = at
	}

	l.followers[id] = at
	maps.DeleteFunc(l.followers, func(_ string, at time.Time) bool { return time.Since(at) > livenessRetention })
}

// MayBeMoving reports whether a silent node may be on its way from a lost manager to another: it had missed no
// heartbeat by its follower's last report, or it may have been with the previous leader. A manager's agent never moves.
// It is meaningful only on the leader.
func (s *Server) MayBeMoving(n *cluster.Node) bool {
	if n.Spec.Role == swarm.NodeRoleManager {
		return false
	}

	period := heartbeatPeriod(s.cfg.Store.Snapshot())
	l := &s.liveness
	l.mu.Lock()
	defer l.mu.Unlock()

	contact := l.nodes[n.ID]
	if contact == nil || contact.at.Before(l.leaderSince) {
		return time.Since(l.leaderSince) < managerLossTime(period)
	}

	reported, ok := l.followers[contact.via]
	return ok && reported.Sub(contact.at) < period*3/2 && time.Since(reported) < managerLossTime(period)
}
