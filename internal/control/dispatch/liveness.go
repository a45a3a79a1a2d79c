package dispatch

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/protocol"
)

const (
	// livenessReportInterval is how often a follower reports its nodes' heartbeats to the leader.
	livenessReportInterval = time.Second
	// livenessBatchDelay is how long an urgent report waits to collect more changes.
	livenessBatchDelay = 10 * time.Millisecond
	// livenessRetention is how long a silent node is remembered.
	livenessRetention = 10 * time.Minute
	// cutOffPeriods is how many heartbeat periods a follower may go without reaching the leader. After that it
	// rejects heartbeats, so that its agents move to another manager.
	cutOffPeriods = 2
	// missedPeriods is how many heartbeat periods a node must be silent for its return to wake the planners.
	missedPeriods = 2
	// leaderCallTimeout limits a request to the leader.
	leaderCallTimeout = 5 * time.Second
)

// livenessTracker records when each node was last heard from. It uses the monotonic clock, so neither a clock step
// nor a suspended host makes nodes look dead.
type livenessTracker struct {
	mu          sync.Mutex
	nodes       map[string]*nodeContact
	followers   map[string]time.Time // when each last reported to this manager
	leaderSince time.Time            // when this manager last became the leader; zero: never
	lastReport  time.Time            // when the leader, possibly this manager, last accepted a report
	wake        chan struct{}        // capacity 1; requests an urgent report
	backlog     backlogSigns
	census      census
}

// nodeContact is the latest sign of life from a node.
type nodeContact struct {
	at          time.Time
	applied     uint64        // store version that its kernel has applied
	via         string        // the follower that reported it; empty if it was received directly
	clockOffset time.Duration // how far its clock is ahead
	farewell    farewell
}

// farewell is what a node's last message said about the silence that follows.
type farewell int

const (
	farewellNone    farewell = iota
	farewellLeft             // it is leaving the swarm
	farewellStopped          // its daemon stops, and its tasks go on
)

func farewellOf(c protocol.NodeContact) farewell {
	switch {
	case c.Gone:
		return farewellLeft
	case c.Stopped:
		return farewellStopped
	}
	return farewellNone
}

func newLivenessTracker() livenessTracker {
	return livenessTracker{
		nodes:      map[string]*nodeContact{},
		followers:  map[string]time.Time{},
		lastReport: time.Now(),
		wake:       make(chan struct{}, 1),
	}
}

// reportNow triggers a report to the leader ahead of schedule.
func (l *livenessTracker) reportNow() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// record notes a contact with a node, unless a later one is known. It returns how long the node had been silent.
func (l *livenessTracker) record(node string, at time.Time, applied *uint64, via string, f farewell) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()

	contact := l.nodes[node]
	if contact == nil {
		contact = &nodeContact{}
		l.nodes[node] = contact
	}

	if at.Before(contact.at) {
		return 0
	}

	silence := at.Sub(contact.at)
	contact.at = at
	contact.via = via
	contact.farewell = f
	if applied != nil {
		contact.applied = *applied
	}

	return silence
}

// age returns the time since the last contact with a node, if there was one.
func (l *livenessTracker) age(node string) (time.Duration, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	contact, ok := l.nodes[node]
	if !ok {
		return 0, false
	}
	return time.Since(contact.at), true
}

// recordContact notes a request from a node to this manager. applied is nil if the request does not include it.
func (s *Server) recordContact(node string, applied *uint64, newSession bool) {
	silence := s.liveness.record(node, time.Now(), applied, "", farewellNone)
	period := heartbeatPeriod(s.cfg.Store.Snapshot())
	s.liveness.noteSilence(node, silence, period)
	if newSession || silence > missedPeriods*period {
		s.liveness.reportNow()
		s.cfg.Notify(node)
	}
}

// BecomeLeader starts a term as leader, in which earlier contacts do not count. [Server.LastHeard],
// [Server.LeaderSince] and [Server.Applied] are meaningful only on the leader.
func (s *Server) BecomeLeader() {
	s.liveness.mu.Lock()
	defer s.liveness.mu.Unlock()
	s.liveness.leaderSince = time.Now()
}

// LastHeard returns when any manager last heard from the node, in swarm time. ok is false if none has since this
// manager became the leader.
func (s *Server) LastHeard(nodeID string) (at time.Time, ok bool) {
	s.liveness.mu.Lock()
	defer s.liveness.mu.Unlock()

	contact := s.liveness.nodes[nodeID]
	if contact == nil || s.liveness.leaderSince.IsZero() || contact.at.Before(s.liveness.leaderSince) {
		return time.Time{}, false
	}
	return s.cfg.Store.Now().Add(-time.Since(contact.at)), true
}

// LeaderSince returns when this manager last became the leader, in swarm time, or zero if it never did.
func (s *Server) LeaderSince() time.Time {
	s.liveness.mu.Lock()
	defer s.liveness.mu.Unlock()

	if s.liveness.leaderSince.IsZero() {
		return time.Time{}
	}
	return s.cfg.Store.Now().Add(-time.Since(s.liveness.leaderSince))
}

// Applied returns the store version of the network configuration in the node's kernel, or 0 if it is unknown.
func (s *Server) Applied(nodeID string) uint64 {
	s.liveness.mu.Lock()
	defer s.liveness.mu.Unlock()

	if contact := s.liveness.nodes[nodeID]; contact != nil {
		return contact.applied
	}
	return 0
}

// lastFarewell returns the farewell in a node's last message, and that message's age.
func (l *livenessTracker) lastFarewell(node string) (farewell, time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()

	contact := l.nodes[node]
	if contact == nil {
		return farewellNone, 0
	}
	return contact.farewell, time.Since(contact.at)
}

// Gone reports whether the node's last message announced that it is leaving the swarm.
func (s *Server) Gone(nodeID string) bool {
	f, _ := s.liveness.lastFarewell(nodeID)
	return f == farewellLeft
}

// StoppedAt returns when, in swarm time, the node announced that its daemon stops. ok is false unless that was its
// last message. It may predate this term, since a leader hands over before it stops.
func (s *Server) StoppedAt(nodeID string) (at time.Time, ok bool) {
	f, age := s.liveness.lastFarewell(nodeID)
	if f != farewellStopped {
		return time.Time{}, false
	}
	return s.cfg.Store.Now().Add(-age), true
}

func (s *Server) serveFarewell(f farewell) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		peer, ok := link.PeerFrom(r.Context())
		if !ok || !isMember(s.cfg.Store.Snapshot(), peer.NodeID) {
			writeError(w, http.StatusForbidden, fmt.Errorf("node %s is not part of the swarm", peer.NodeID))
			return
		}

		s.liveness.record(peer.NodeID, time.Now(), nil, "", f)
		s.liveness.reportNow()
		s.cfg.Notify(peer.NodeID)
		w.WriteHeader(http.StatusNoContent)
	}
}

func (s *Server) serveHeartbeat(w http.ResponseWriter, r *http.Request) {
	peer, ok := link.PeerFrom(r.Context())
	if !ok {
		writeError(w, http.StatusForbidden, errNoPeer)
		return
	}

	var req protocol.HeartbeatRequest
	if err := protocol.DecodeRequest(w, r, &req); err != nil {
		writeError(w, http.StatusBadRequest, fmt.Errorf("reading a heartbeat: %w", err))
		return
	}

	snap := s.cfg.Store.Snapshot()
	node, ok := store.Get[*cluster.Node](snap, peer.NodeID)
	if !ok {
		writeError(w, http.StatusForbidden, fmt.Errorf("node %s is not part of the swarm", peer.NodeID))
		return
	}

	s.recordContact(peer.NodeID, &req.Applied, false)
	s.compareClock(peer.NodeID, req.Clock)
	if req.Changed {
		s.liveness.reportNow()
		s.cfg.Notify(peer.NodeID)
	}

	if s.isCutOff(cutOffPeriods * heartbeatPeriod(snap)) {
		writeError(w, http.StatusServiceUnavailable, errors.New("this manager cannot reach the leader of the swarm"))
		return
	}

	b, err := store.Marshal(protocol.HeartbeatResponse{
		Role:        node.Spec.Role,
		Certificate: s.certificateStatus(snap, node),
		Clock:       time.Now(),
		Measure:     s.servicesToMeasure(snap, peer.NodeID),
	})
	if err != nil {
		writeError(w, http.StatusInternalServerError, err)
		return
	}

	_, _ = w.Write(b) // the node is gone if this fails
}

// isCutOff reports whether this manager has failed to reach the leader for longer than timeout.
func (s *Server) isCutOff(timeout time.Duration) bool {
	s.liveness.mu.Lock()
	defer s.liveness.mu.Unlock()
	return time.Since(s.liveness.lastReport) > max(timeout, 2*livenessReportInterval)
}

func isMember(snap *store.Snapshot, node string) bool {
	_, ok := store.Get[*cluster.Node](snap, node)
	return ok
}

// isManager reports whether both a peer's certificate and its record identify it as a manager.
func isManager(snap *store.Snapshot, p link.Peer) bool {
	n, ok := store.Get[*cluster.Node](snap, p.NodeID)
	return ok && p.Role == swarm.NodeRoleManager && n.Spec.Role == swarm.NodeRoleManager
}

// serveLiveness receives a follower's liveness report on the leader.
func (s *Server) serveLiveness(w http.ResponseWriter, r *http.Request) {
	peer, ok := link.PeerFrom(r.Context())
	if !ok || !isManager(s.cfg.Store.Snapshot(), peer) {
		writeError(w, http.StatusForbidden, fmt.Errorf("node %s is not a manager of the swarm", peer.NodeID))
		return
	}

	var req protocol.LivenessRequest
	if err := protocol.DecodeRequest(w, r, &req); err != nil {
		writeError(w, http.StatusBadRequest, fmt.Errorf("reading a liveness report: %w", err))
		return
	}

	if _, self, err := s.cfg.Leader(); err != nil || !self {
		writeError(w, http.StatusServiceUnavailable, store.ErrNotLeader)
		return
	}

	now := time.Now()
	period := heartbeatPeriod(s.cfg.Store.Snapshot())
	for _, contact := range req.Nodes {
		if contact.Age < 0 || contact.Age > livenessRetention {
			continue
		}

		advanced := contact.Applied > s.Applied(contact.NodeID)
		known, _ := s.liveness.lastFarewell(contact.NodeID)
		said := farewellOf(contact)
		silence := s.liveness.record(contact.NodeID, now.Add(-contact.Age), &contact.Applied, peer.NodeID, said)
		s.liveness.noteSilence(contact.NodeID, silence, period)
		if silence > missedPeriods*period || advanced || said != farewellNone && said != known {
			s.cfg.Notify(contact.NodeID)
		}

		s.setClockOffset(contact.NodeID, contact.ClockOffset)
	}

	s.liveness.noteFollower(peer.NodeID, now)
	w.WriteHeader(http.StatusNoContent)
}

// runLivenessReports reports to the leader every second, and sooner when reportNow is called.
func (s *Server) runLivenessReports(ctx context.Context) error {
	for {
		select {
		case <-wait.Tick(livenessReportInterval):
		case <-s.liveness.wake:
			// Batch the changes of many nodes into one report.
			select {
			case <-time.After(livenessBatchDelay):
			case <-ctx.Done():
				return nil
			}
		case <-ctx.Done():
			return nil
		}

		err := s.reportLiveness(ctx)
		if err == nil {
			s.liveness.mu.Lock()
			s.liveness.lastReport = time.Now()
			s.liveness.mu.Unlock()
		} else if ctx.Err() == nil {
			s.log.Debug("cannot send the liveness report to the leader", "error", err)
		}
	}
}

func (s *Server) reportLiveness(ctx context.Context) error {
	rt, self, err := s.cfg.Leader()
	if err != nil {
		return err
	}

	req := s.liveness.buildReport()
	if self {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, leaderCallTimeout)
	defer cancel()

	for len(req.Nodes) > 0 {
		part := req.Nodes[:min(len(req.Nodes), maxNodesPerReport)]
		req.Nodes = req.Nodes[len(part):]
		if err := protocol.Post(ctx, rt, protocol.PathLiveness, protocol.LivenessRequest{Nodes: part}); err != nil {
			return err
		}
	}

	return nil
}

// maxNodesPerReport keeps a liveness report, at 80 bytes a node, well below the protocol's request size limit.
const maxNodesPerReport = 20_000

// buildReport lists the nodes in direct contact with this manager. It also forgets those past livenessRetention.
func (l *livenessTracker) buildReport() protocol.LivenessRequest {
	l.mu.Lock()
	defer l.mu.Unlock()

	var req protocol.LivenessRequest
	for id, contact := range l.nodes {
		age := time.Since(contact.at)
		switch {
		case age > livenessRetention:
			delete(l.nodes, id)
		case contact.via == "":
			req.Nodes = append(req.Nodes, protocol.NodeContact{
				NodeID:      id,
				Age:         age,
				Applied:     contact.applied,
				ClockOffset: contact.clockOffset,
				Gone:        contact.farewell == farewellLeft,
				Stopped:     contact.farewell == farewellStopped,
			})
		}
	}

	return req
}
