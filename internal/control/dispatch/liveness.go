package dispatch

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/sleep"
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

	deaf           deafClock
	deafBeforeTerm time.Duration // its reading at leaderSince
}

// nodeContact is the latest sign of life from a node.
type nodeContact struct {
	routing
	routingAt   time.Time // when the node sent it
	at          time.Time
	via         string        // the follower that reported it; empty if it was received directly
	clockOffset time.Duration // how far its clock is ahead
	farewell    farewell
	deafBefore  time.Duration // the reading of the deaf clock
}

// routing is what a heartbeat tells about the tasks that a node may still send traffic to, or has traffic for.
type routing struct {
	applied   uint64   // store version that its kernel has applied
	busyTasks []string // see [protocol.HeartbeatRequest]
	use       *sleep.Report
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
func (l *livenessTracker) reportNow() { wait.Wake(l.wake) }

// record notes a contact with a node, unless a later one is known. It returns how long the node had been silent.
func (l *livenessTracker) record(node string, at time.Time, r *routing, via string, f farewell) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()

	contact := l.nodes[node]
	if contact == nil {
		contact = &nodeContact{}
		l.nodes[node] = contact
	}

	// One follower's reports arrive in order, even if the delay of the first makes its contact look like the later one.
	isOlder := at.Before(contact.at)
	isSameFollower := via != "" && via == contact.via
	if r != nil && (!isOlder || isSameFollower) {
		contact.routing, contact.routingAt = *r, at
	}
	if isOlder {
		return 0
	}

	silence := at.Sub(contact.at)
	if time.Since(at) < 2*livenessReportInterval { // a follower repeats old contacts in each report
		contact.deafBefore = l.deaf.read(time.Now())
	}

	contact.at = at
	contact.via = via
	contact.farewell = f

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

// recordContact notes a request from a node to this manager. r is nil if the request does not include it.
func (s *Server) recordContact(node string, r *routing, newSession bool) {
	silence := s.liveness.record(node, time.Now(), r, "", farewellNone)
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
	s.liveness.deafBeforeTerm = s.liveness.deaf.read(time.Now())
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

// BusyTasks returns the IDs of the tasks that the node's edge no longer routes to, but still has open requests with.
func (s *Server) BusyTasks(nodeID string) []string {
	s.liveness.mu.Lock()
	defer s.liveness.mu.Unlock()

	if contact := s.liveness.nodes[nodeID]; contact != nil {
		return contact.busyTasks
	}
	return nil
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

// isCutOff reports whether this manager has failed to reach the leader for longer than timeout.
func (s *Server) isCutOff(timeout time.Duration) bool {
	s.liveness.mu.Lock()
	overdue := time.Since(s.liveness.lastReport) > max(timeout, 2*livenessReportInterval)
	s.liveness.mu.Unlock()

	if !overdue {
		return false
	}

	_, self, err := s.cfg.Leader() // a leader short of CPU reports late, but is not cut off from itself
	return err != nil || !self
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

		advanced := contact.Applied > s.Applied(contact.NodeID) ||
			!slices.Equal(contact.BusyTasks, s.BusyTasks(contact.NodeID)) || s.isNewUse(contact.NodeID, contact.Use)
		known, _ := s.liveness.lastFarewell(contact.NodeID)
		said := farewellOf(contact)
		reported := &routing{contact.Applied, contact.BusyTasks, contact.Use}
		silence := s.liveness.record(contact.NodeID, now.Add(-contact.Age), reported, peer.NodeID, said)
		s.liveness.noteSilence(contact.NodeID, silence, period)
		if silence > missedPeriods*period || advanced || said != farewellNone && said != known {
			s.cfg.Notify(contact.NodeID)
		}

		s.setClockOffset(contact.NodeID, contact.ClockOffset)
	}

	s.liveness.noteFollower(peer.NodeID, now, req.Crowded)
	w.WriteHeader(http.StatusNoContent)
}

// runLivenessReports reports to the leader every second, and sooner when reportNow is called.
func (s *Server) runLivenessReports(ctx context.Context) error {
	for {
		select {
		case <-wait.Tick(livenessReportInterval):
		case <-s.liveness.wake:
			// Batch the changes of many nodes into one report.
			if wait.Sleep(ctx, livenessBatchDelay) != nil {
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

	s.liveness.forgetSilent()
	if self {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, leaderCallTimeout)
	defer cancel()

	for part := range slices.Chunk(s.liveness.listDirectContacts(), maxNodesPerReport) {
		req := protocol.LivenessRequest{Nodes: part, Crowded: s.cfg.IsCrowded()}
		if err := protocol.Post(ctx, rt, protocol.PathLiveness, req); err != nil {
			return err
		}
	}

	return nil
}

// maxNodesPerReport keeps a liveness report, at 80 bytes a node, well below the protocol's request size limit.
const maxNodesPerReport = 20_000

// forgetSilent forgets the nodes past livenessRetention.
func (l *livenessTracker) forgetSilent() {
	l.mu.Lock()
	defer l.mu.Unlock()

	oldest := time.Now().Add(-livenessRetention)
	maps.DeleteFunc(l.nodes, func(_ string, c *nodeContact) bool { return c.at.Before(oldest) })
}

// listDirectContacts lists the nodes in direct contact with this manager.
func (l *livenessTracker) listDirectContacts() []protocol.NodeContact {
	l.mu.Lock()
	defer l.mu.Unlock()

	contacts := make([]protocol.NodeContact, 0, len(l.nodes))
	for id, contact := range l.nodes {
		if contact.via == "" {
			contacts = append(contacts, protocol.NodeContact{
				NodeID:      id,
				Age:         time.Since(contact.at),
				Applied:     contact.applied,
				BusyTasks:   contact.busyTasks,
				Use:         contact.use,
				ClockOffset: contact.clockOffset,
				Gone:        contact.farewell == farewellLeft,
				Stopped:     contact.farewell == farewellStopped,
			})
		}
	}

	return contacts
}
