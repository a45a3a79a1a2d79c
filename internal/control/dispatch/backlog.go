package dispatch

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// When a manager starts or dies, thousands of nodes may ask for a session at once. They queue for their complete
// frames, and the leader does not take their silence for death while it has signs of such a backlog (ADR 70).
const (
	// maxOpeningSessions limits the sessions that have not had their first frame. Further agents retry.
	maxOpeningSessions = 10_000
	// maxCompleteFrames limits the complete frames in memory. Each is held until its agent has read most of it.
	maxCompleteFrames = 32
	// crowdSize is the number of nodes whose common trouble is put down to the managers.
	crowdSize = 20
	// reconnectTime is how long a live agent may take to try again: a dial that times out, a pause, and a handshake.
	reconnectTime = 5 * time.Second
	// managerLossTime is how long agents may take to leave a silent manager, whose link must time out first.
	managerLossTime = 8 * time.Second
)

var errTooManySessions = errors.New("too many nodes are waiting for a session with this manager")

// sessionQueue holds the sessions that have not had their first frame.
type sessionQueue struct {
	length atomic.Int64
	turns  chan struct{} // a semaphore of maxCompleteFrames
}

// enter adds a session, unless the queue is full. leave may be called more than once.
func (q *sessionQueue) enter() (leave func(), err error) {
	if q.length.Add(1) > maxOpeningSessions {
		q.length.Add(-1)
		return nil, errTooManySessions
	}
	return sync.OnceFunc(func() { q.length.Add(-1) }), nil
}

// waitTurn waits, in the order of arrival, until a complete frame may be built for the node. An agent sends no
// heartbeats before that frame, so its open request counts instead. The agent gives up after ten seconds.
func (s *Server) waitTurn(ctx context.Context, node string) (endTurn func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	var beating sync.WaitGroup
	defer beating.Wait()
	defer cancel()

	beating.Go(func() {
		tick := time.NewTicker(heartbeatPeriod(s.cfg.Store.Snapshot()) / 2)
		defer tick.Stop()

		for {
			select {
			case <-tick.C:
				s.recordContact(node, nil, false)
			case <-ctx.Done():
				return
			}
		}
	})

	select {
	case s.opening.turns <- struct{}{}:
		return sync.OnceFunc(func() { <-s.opening.turns }), nil
	case <-ctx.Done():
		return nil, errTooManySessions
	}
}

// backlogSigns is the leader's evidence that live nodes are not getting through. livenessTracker.mu guards it.
type backlogSigns struct {
	late      [crowdSize]time.Time // when the latest late nodes were heard; a ring
	next      int                  // the oldest in late
	crowdAt   time.Time            // when the ring last filled within reconnectTime
	followers map[string]time.Time // the last report of each follower that serves a crowd
}

// noteSilence notes that a node has been heard after a silence. A node is late if it has missed a heartbeat. One that
// was away for much longer is new or was really down.
func (l *livenessTracker) noteSilence(silence, period time.Duration) {
	if silence <= period*3/2 {
		return
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	now := time.Now()
	silence = min(silence, now.Sub(l.leaderSince))
	if silence <= period*3/2 || silence > maxSilentPeriods*period+writeTimeout {
		return
	}

	b := &l.backlog
	b.late[b.next] = now
	b.next = (b.next + 1) % crowdSize
	if now.Sub(b.late[b.next]) < reconnectTime {
		b.crowdAt = now
	}
}

// noteFollower notes a follower's report, which had recent contacts with the given number of nodes.
func (l *livenessTracker) noteFollower(id string, nodes int) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if nodes < crowdSize {
		delete(l.backlog.followers, id)
	} else {
		l.backlog.followers[id] = time.Now()
	}
}

// HasBacklog reports whether live nodes may be silent because the managers have not got to them yet: a crowd waits
// for sessions here, a crowd has just been heard late, or a follower that served a crowd has fallen silent. The death
// of any number of workers causes none of these. It is meaningful only on the leader.
func (s *Server) HasBacklog() bool {
	if s.opening.length.Load() >= crowdSize {
		return true
	}

	s.liveness.mu.Lock()
	defer s.liveness.mu.Unlock()

	for id, at := range s.liveness.backlog.followers {
		switch silence := time.Since(at); {
		case silence >= managerLossTime:
			delete(s.liveness.backlog.followers, id)
		case silence > 2*livenessReportInterval:
			return true
		}
	}

	return time.Since(s.liveness.backlog.crowdAt) < reconnectTime
}
