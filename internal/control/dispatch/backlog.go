package dispatch

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

// When a manager starts or dies, thousands of nodes may ask for a session at once. They queue for their complete
// frames, and the leader does not take their silence for death while it has signs of such a backlog.
const (
	// maxOpeningSessions limits the sessions that have not had their first frame. Further agents retry.
	maxOpeningSessions = 10_000
	// maxCompleteFrames limits the complete frames in memory. Each is held until its agent has read most of it.
	maxCompleteFrames = 32
	// crowdSize is the number of nodes whose common trouble is put down to the managers.
	crowdSize = 20
	// reconnectTime is how long a live agent may take to try again: a dial that times out, a pause, and a handshake.
	reconnectTime = 5 * time.Second
)

var errTooManySessions = errors.New("too many nodes are waiting for a session with this manager")

// sessionQueue holds the sessions that have not had their first frame.
type sessionQueue struct {
	turns chan struct{} // a semaphore of maxCompleteFrames

	mu       sync.Mutex
	sessions map[string]*session // by node
}

func newSessionQueue() sessionQueue {
	return sessionQueue{turns: make(chan struct{}, maxCompleteFrames), sessions: map[string]*session{}}
}

// enter adds a session, unless the queue is full. It ends the node's earlier one, so that no node fills the queue.
func (q *sessionQueue) enter(sess *session) error {
	q.mu.Lock()
	defer q.mu.Unlock()

	if old := q.sessions[sess.node]; old != nil {
		old.cancel(errReplaced)
	} else if len(q.sessions) >= maxOpeningSessions {
		return errTooManySessions
	}

	q.sessions[sess.node] = sess
	return nil
}

// leave removes a session, if it is in the queue.
func (q *sessionQueue) leave(sess *session) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.sessions[sess.node] == sess {
		delete(q.sessions, sess.node)
	}
}

func (q *sessionQueue) length() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.sessions)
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
	late    []lateNode // different nodes, fewer than crowdSize; the oldest first
	crowdAt time.Time  // when a crowd had last been heard late within reconnectTime
}

// lateNode is a node that was heard after it had missed a heartbeat.
type lateNode struct {
	id      string
	heardAt time.Time
}

// noteSilence notes that a node has been heard after a silence. A node is late if it has missed a heartbeat. One that
// was away for much longer is new or was really down.
func (l *livenessTracker) noteSilence(node string, silence, period time.Duration) {
	punctual := punctualSilence(period)
	if silence <= punctual {
		return
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	now := time.Now()
	silence = min(silence, now.Sub(l.leaderSince))
	if silence <= punctual || silence > maxSilentPeriods*period+writeTimeout {
		return
	}

	b := &l.backlog
	b.late = slices.DeleteFunc(b.late, func(n lateNode) bool {
		return n.id == node || now.Sub(n.heardAt) >= reconnectTime
	})
	b.late = append(b.late, lateNode{node, now})
	if len(b.late) == crowdSize {
		b.crowdAt = now
		b.late = slices.Delete(b.late, 0, 1)
	}
}

// HasBacklog reports whether live nodes may be silent because the managers have not got to them yet: a crowd waits
// for sessions here, a crowd has just been heard late, or most nodes have fallen silent. The death of up to two thirds
// of the nodes causes none of these. It is meaningful only on the leader.
func (s *Server) HasBacklog() bool {
	if s.opening.length() >= crowdSize {
		return true
	}

	s.liveness.mu.Lock()
	defer s.liveness.mu.Unlock()

	return time.Since(s.liveness.backlog.crowdAt) < reconnectTime ||
		s.liveness.mostAreSilentLocked(s.cfg.Store.Snapshot())
}
