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
	"shoal.dev/shoal/internal/dispatch/protocol"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/store"
)

const (
	// livenessReportInterval is how often a follower tells the leader whom it hears.
	livenessReportInterval = time.Second
	// livenessBatchDelay is how long a report that is due at once waits for more news.
	livenessBatchDelay = 10 * time.Millisecond
	// livenessRetention is how long a node that is not heard is remembered.
	livenessRetention = 10 * time.Minute
	// cutOffPeriods is the number of heartbeat periods without an answer of a leader after which a follower stops to accept
	// heartbeats, so that its agents look for a manager that the leader hears.
	cutOffPeriods = 2
	// missedPeriods is the number of heartbeat periods without a sign of life after which the next sign is news.
	missedPeriods = 2
	// leaderCallTimeout bounds a request to the leader.
	leaderCallTimeout = 5 * time.Second
)

// livenessTracker is who was heard. Times have monotonic readings: a clock that is set, or a host that slept, makes no node
// look dead.
type livenessTracker struct {
	mu          sync.Mutex
	nodes       map[string]*nodeContact
	leaderSince time.Time // when this manager last became the leader; zero: never
	lastReport  time.Time // when the leader last took a report, or this manager was it
	wake        chan struct{}
}

type nodeContact struct {
	at          time.Time
	applied     uint64
	local       bool          // heard by this manager itself
	clockOffset time.Duration // how far its clock is ahead
	left        bool          // it has said goodbye
}

func newLivenessTracker() livenessTracker {
	return livenessTracker{nodes: map[string]*nodeContact{}, lastReport: time.Now(), wake: make(chan struct{}, 1)}
}

// reportNow lets the next report to the leader leave at once.
func (l *livenessTracker) reportNow() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// record notes that a node was heard, by this manager or, at an earlier time, by another, and whether it said goodbye. It
// returns how long it was not.
func (l *livenessTracker) record(node string, at time.Time, applied *uint64, local, left bool) time.Duration {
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
	contact.local = local
	contact.left = left
	if applied != nil {
		contact.applied = *applied
	}

	return silence
}

func (l *livenessTracker) age(node string) (time.Duration, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	contact, ok := l.nodes[node]
	if !ok {
		return 0, false
	}
	return time.Since(contact.at), true
}

// recordContact notes that a node was heard here. applied is nil if it did not say.
func (s *Server) recordContact(node string, applied *uint64, newSession bool) {
	silence := s.liveness.record(node, time.Now(), applied, true, false)
	if newSession || silence > missedPeriods*heartbeatPeriod(s.cfg.Store.Snapshot()) {
		s.liveness.reportNow()
		s.cfg.Notify(node)
	}
}

// BecomeLeader begins a term as the leader: nobody counts as heard until heard again. What [Server.LastHeard],
// [Server.LeaderSince] and [Server.Applied] say counts on the leader only.
func (s *Server) BecomeLeader() {
	s.liveness.mu.Lock()
	defer s.liveness.mu.Unlock()
	s.liveness.leaderSince = time.Now()
}

// LastHeard is when the node was last heard by any manager, in swarm time. ok is false for a node that was not heard
// since this manager became the leader.
func (s *Server) LastHeard(nodeID string) (at time.Time, ok bool) {
	s.liveness.mu.Lock()
	defer s.liveness.mu.Unlock()
	contact := s.liveness.nodes[nodeID]
	if contact == nil || s.liveness.leaderSince.IsZero() || contact.at.Before(s.liveness.leaderSince) {
		return time.Time{}, false
	}
	return s.cfg.Store.Now().Add(-time.Since(contact.at)), true
}

// LeaderSince is when this manager last became the leader, in swarm time; zero if it never did.
func (s *Server) LeaderSince() time.Time {
	s.liveness.mu.Lock()
	defer s.liveness.mu.Unlock()
	if s.liveness.leaderSince.IsZero() {
		return time.Time{}
	}
	return s.cfg.Store.Now().Add(-time.Since(s.liveness.leaderSince))
}

// Applied is the store version that the node's kernel holds; 0 if it is not known.
func (s *Server) Applied(nodeID string) uint64 {
	s.liveness.mu.Lock()
	defer s.liveness.mu.Unlock()
	if contact := s.liveness.nodes[nodeID]; contact != nil {
		return contact.applied
	}
	return 0
}

// Gone says whether the node has said goodbye and was not heard since.
func (s *Server) Gone(nodeID string) bool {
	s.liveness.mu.Lock()
	defer s.liveness.mu.Unlock()
	contact := s.liveness.nodes[nodeID]
	return contact != nil && contact.left
}

func (s *Server) serveGoodbye(w http.ResponseWriter, r *http.Request) {
	peer, ok := link.PeerFrom(r.Context())
	if !ok || !isMember(s.cfg.Store.Snapshot(), peer.NodeID) {
		writeError(w, http.StatusForbidden, fmt.Errorf("node %s is not part of the swarm", peer.NodeID))
		return
	}

	s.liveness.record(peer.NodeID, time.Now(), nil, true, true)
	s.liveness.reportNow()
	s.cfg.Notify(peer.NodeID)
	w.WriteHeader(http.StatusNoContent)
}

func (s *Server) serveHeartbeat(w http.ResponseWriter, r *http.Request) {
	peer, ok := link.PeerFrom(r.Context())
	if !ok {
		writeError(w, http.StatusForbidden, errNoPeer)
		return
	}

	var req protocol.HeartbeatRequest
	if err := protocol.Decode(w, r, &req); err != nil {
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
		writeError(w, http.StatusServiceUnavailable, errors.New("this manager does not reach the leader of the swarm"))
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

func (s *Server) isCutOff(timeout time.Duration) bool {
	s.liveness.mu.Lock()
	defer s.liveness.mu.Unlock()
	return time.Since(s.liveness.lastReport) > max(timeout, 2*livenessReportInterval)
}

func isMember(snap *store.Snapshot, node string) bool {
	_, ok := store.Get[*cluster.Node](snap, node)
	return ok
}

// isManager says whether a peer is a manager, by its certificate and by the swarm's records.
func isManager(snap *store.Snapshot, p link.Peer) bool {
	n, ok := store.Get[*cluster.Node](snap, p.NodeID)
	return ok && p.Role == swarm.NodeRoleManager && n.Spec.Role == swarm.NodeRoleManager
}

func (s *Server) serveLiveness(w http.ResponseWriter, r *http.Request) {
	peer, ok := link.PeerFrom(r.Context())
	if !ok || !isManager(s.cfg.Store.Snapshot(), peer) {
		writeError(w, http.StatusForbidden, fmt.Errorf("node %s is not a manager of the swarm", peer.NodeID))
		return
	}

	var req protocol.HeardRequest
	if err := protocol.Decode(w, r, &req); err != nil {
		writeError(w, http.StatusBadRequest, fmt.Errorf("reading whom a manager hears: %w", err))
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
		justLeft := contact.Gone && !s.Gone(contact.NodeID)
		silence := s.liveness.record(contact.NodeID, now.Add(-contact.Age), &contact.Applied, false, contact.Gone)
		if silence > missedPeriods*period || advanced || justLeft {
			s.cfg.Notify(contact.NodeID)
		}

		s.setClockOffset(contact.NodeID, contact.ClockOffset)
	}

	w.WriteHeader(http.StatusNoContent)
}

// runLivenessReports tells the leader whom this manager hears: every second, and at once when a session begins or ends.
func (s *Server) runLivenessReports(ctx context.Context) error {
	tick := time.NewTicker(livenessReportInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-s.liveness.wake:
			// What many nodes say at the same time goes in one report.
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
			s.log.Debug("the leader does not take whom this manager hears", "error", err)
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
		if err := protocol.Post(ctx, rt, protocol.PathHeard, protocol.HeardRequest{Nodes: part}); err != nil {
			return err
		}
	}

	return nil
}

// maxNodesPerReport is the number of nodes in one report; at 80 bytes a node it stays well below protocol.MaxRequest.
const maxNodesPerReport = 20_000

// buildReport is whom this manager hears itself. It forgets who was not heard for long.
func (l *livenessTracker) buildReport() protocol.HeardRequest {
	l.mu.Lock()
	defer l.mu.Unlock()
	var req protocol.HeardRequest
	for id, contact := range l.nodes {
		age := time.Since(contact.at)
		switch {
		case age > livenessRetention:
			delete(l.nodes, id)
		case contact.local:
			req.Nodes = append(req.Nodes, protocol.Heard{
				NodeID:      id,
				Age:         age,
				Applied:     contact.applied,
				ClockOffset: contact.clockOffset,
				Gone:        contact.left,
			})
		}
	}

	return req
}
