package dispatch

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/migrate"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/protocol"
)

const (
	// catchUpTimeout limits how long a new session waits for this manager to catch up with the agent. A slower
	// manager is probably partitioned, and the agent tries another.
	catchUpTimeout = 5 * time.Second
	// nodeRecordTimeout limits how long a new session waits for the record of a node that has just joined.
	nodeRecordTimeout = 2 * time.Second
	// writeTimeout limits the write of a frame's part. An agent that stops reading for this long is presumed dead.
	writeTimeout = 30 * time.Second
	// framePieceBytes limits one write of a frame, because a link keeps a buffer as large as its largest write.
	framePieceBytes = 8 << 10
	// maxSilentPeriods is how many heartbeat periods a node may be silent before its session is closed.
	maxSilentPeriods = 10
	// A manager with manySessions puts each keep-alive off by up to restPause while the swarm's version stands still.
	manySessions = 100
	restPause    = 20 * time.Second
)

var (
	errStopping = errors.New("this manager is stopping")
	errReset    = errors.New("this manager's state was replaced")
	errRemoved  = errors.New("the node was removed from the swarm")
	errReplaced = errors.New("the node has a newer session")
	errSilent   = errors.New("the node's heartbeats timed out")
)

// session is one agent's stream of frames. The fields after dirty record what the agent was sent, and only the
// session's goroutine uses them.
type session struct {
	node   string
	level  int           // the level of the agent's release
	wake   chan struct{} // capacity 1
	cancel context.CancelCauseFunc
	dirty  map[string]struct{} // tasks that may have changed; guarded by Server.mu

	sent     map[string]sentTask // by ID
	files    fileTracker
	lists    portListTracker
	mesh     meshView
	overlays overlaySet
	edge     *httproute.Config
	volumes  *protocol.Volumes
	images   *protocol.KeptImages
	managers []swarm.Peer
	period   time.Duration
}

// sentTask is what decides whether a task must be sent again.
type sentTask struct {
	version   uint64
	readiness *cluster.Readiness
}

// addTask adds a task to a frame, unless the agent has it as it is.
func (sess *session) addTask(v *view, f *protocol.Frame, t *cluster.Task) {
	readiness := v.readiness.ForTask(v.snap, t)
	sent, ok := sess.sent[t.ID]
	if ok && sent.version == t.Version.Index && reflect.DeepEqual(sent.readiness, readiness) {
		return
	}

	sess.sent[t.ID] = sentTask{version: t.Version.Index, readiness: readiness}
	if readiness != nil {
		t = cluster.ShallowCopy(t)
		t.Readiness = readiness
	}

	if sess.level < cluster.Level {
		t = migrate.ForPreviousRelease(t)
	}

	f.Tasks = append(f.Tasks, v.withTaskDefaults(t))
}

// markDirtyLocked makes the session reexamine a task. The caller must hold Server.mu.
func (sess *session) markDirtyLocked(taskID string) {
	if sess.dirty == nil {
		sess.dirty = map[string]struct{}{}
	}

	sess.dirty[taskID] = struct{}{}
	sess.notify()
}

// notify wakes the session's goroutine.
func (sess *session) notify() {
	wait.Wake(sess.wake)
}

func (s *Server) serveSession(w http.ResponseWriter, r *http.Request) {
	peer, ok := link.PeerFrom(r.Context())
	if !ok {
		writeError(w, http.StatusForbidden, errNoPeer)
		return
	}

	var req protocol.SessionRequest
	if err := protocol.DecodeRequest(w, r, &req); err != nil {
		writeError(w, http.StatusBadRequest, fmt.Errorf("reading a session request: %w", err))
		return
	}

	// The agent keeps its containers and tries again, whereas StatusForbidden would mean that it was removed.
	if err := cluster.CheckNodeLevel(req.Description.Hostname, req.Level); err != nil {
		writeError(w, http.StatusServiceUnavailable, err)
		return
	}

	ctx, cancel := context.WithCancelCause(r.Context())
	defer cancel(nil)

	sess := &session{
		node:   peer.NodeID,
		level:  req.Level,
		wake:   make(chan struct{}, 1),
		cancel: cancel,
		sent:   map[string]sentTask{},
	}
	sess.files.drivers = newDriverSecrets(ctx, s.fetchFromDriver, sess.notify)

	if err := s.opening.enter(sess); err != nil {
		writeError(w, http.StatusServiceUnavailable, err)
		return
	}
	defer s.opening.leave(sess)

	if code, err := s.admitSession(ctx, peer.NodeID, &req); err != nil {
		writeError(w, code, err)
		return
	}

	endTurn, err := s.waitTurn(ctx, peer.NodeID)
	if err != nil {
		writeError(w, http.StatusServiceUnavailable, err)
		return
	}
	defer endTurn()

	v, code, err := s.registerSession(ctx, sess)
	if err != nil {
		writeError(w, code, err)
		return
	}

	log := s.log.With("node", sess.node)
	log.Debug("agent session began", "version", v.version)
	s.recordContact(sess.node, nil, true)
	go s.reportFacts(ctx, sess.node, &protocol.Facts{
		Description: req.Description,
		Addr:        req.Addr,
		Level:       req.Level,
		DiskFull:    req.DiskFull,
		Encryption:  req.Encryption,
		Addrs:       req.Addrs,
		Boot:        req.Boot,
		Uplink:      observeUplink(req.Uplink, r),

		UnsupportedLimits: req.UnsupportedLimits,
	})

	err = s.sendCompleteFrame(ctx, w, sess, v)
	endTurn()
	s.opening.leave(sess)
	if err == nil {
		err = s.streamChanges(ctx, w, sess)
	}

	cancel(err)
	if errors.Is(err, protocol.ErrFrameTooLarge) {
		log.Error("the node gets no assignments: scale down its largest services", "error", err)
	}

	log.Debug("agent session ended", "reason", err)
	s.unregisterSession(sess)
}

// admitSession waits until this manager has caught up with the agent and has the node's record. On failure it returns
// an HTTP status code. For an agent's first session the manager must be fully up to date, because the agent removes
// every task that it is not sent.
func (s *Server) admitSession(ctx context.Context, node string, req *protocol.SessionRequest) (int, error) {
	catchUpCtx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()

	if err := s.waitView(catchUpCtx, 0); err != nil {
		return http.StatusServiceUnavailable, errors.New("this manager is starting")
	}

	if req.Begins {
		if err := s.cfg.WaitCurrent(catchUpCtx); err != nil {
			return http.StatusServiceUnavailable, fmt.Errorf("this manager is behind the swarm: %w", err)
		}
	}

	// Versions are comparable only within an epoch.
	own := s.cfg.Store.Snapshot()
	if epochOf(own) == req.Epoch && own.Index() < req.Version && s.cfg.NodeIsAhead != nil {
		s.cfg.NodeIsAhead(catchUpCtx, req.Epoch, req.Version)
	}

	epoch := epochOf(s.cfg.Store.Snapshot())
	switch {
	case epoch < req.Epoch:
		return http.StatusServiceUnavailable, fmt.Errorf(
			"this manager is in epoch %s of the swarm, the node has seen epoch %s",
			cluster.FormatEpoch(epoch), cluster.FormatEpoch(req.Epoch))
	case epoch == req.Epoch:
		if err := s.waitView(catchUpCtx, req.Version); err != nil {
			return http.StatusServiceUnavailable, fmt.Errorf("this manager is behind what the node has seen: %w", err)
		}
	}

	recordCtx, cancel := context.WithTimeout(ctx, nodeRecordTimeout)
	defer cancel()

	for {
		snap := s.cfg.Store.Snapshot()
		if _, ok := store.Get[*cluster.Node](snap, node); ok {
			// Frames are built from the view, which may still predate the swarm's creation.
			if err := s.waitView(catchUpCtx, snap.Index()); err != nil {
				return http.StatusServiceUnavailable, fmt.Errorf("this manager is busy: %w", err)
			}

			return 0, nil
		}

		if err := s.cfg.Store.WaitIndex(recordCtx, snap.Index()+1); err != nil {
			return http.StatusForbidden, fmt.Errorf("node %s is not part of the swarm", node)
		}
	}
}

func epochOf(snap *store.Snapshot) uint64 {
	if sw := snap.Swarm(); sw != nil {
		return sw.Epoch
	}
	return 0
}

func (s *Server) hasSession(node string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.sessions[node] != nil
}

// registerSession makes sess the node's only session and returns its initial view. Every change after that view will
// be marked dirty. It fails, with an HTTP status code, if the session was replaced or its node removed while it waited.
func (s *Server) registerSession(ctx context.Context, sess *session) (*view, int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	switch {
	case ctx.Err() != nil:
		return nil, http.StatusServiceUnavailable, context.Cause(ctx)
	case !isMember(s.view.snap, sess.node):
		return nil, http.StatusForbidden, fmt.Errorf("node %s is not part of the swarm", sess.node)
	}

	if old := s.sessions[sess.node]; old != nil {
		old.cancel(errReplaced)
	}

	s.sessions[sess.node] = sess
	return s.view, 0, nil
}

func (s *Server) unregisterSession(sess *session) {
	s.mu.Lock()
	current := s.sessions[sess.node] == sess
	if current {
		delete(s.sessions, sess.node)
	}
	s.mu.Unlock()

	if current {
		s.liveness.reportNow()
		s.cfg.Notify(sess.node)
	}
}

func (s *Server) cancelSessions(cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, sess := range s.sessions {
		sess.cancel(cause)
	}
}

// sendCompleteFrame sends a session's first frame.
func (s *Server) sendCompleteFrame(ctx context.Context, w http.ResponseWriter, sess *session, v *view) error {
	w.Header().Set("Content-Type", "application/cbor-seq")
	f, err := sess.completeFrame(v)
	if err != nil {
		return err
	}

	// A session that is replaced must give up its turn at once, or a single node that reads nothing could take all.
	stop := context.AfterFunc(ctx, func() { _ = http.NewResponseController(w).SetWriteDeadline(time.Now()) })
	defer stop()

	return s.sendFrame(ctx, w, sess, f)
}

// streamChanges sends incremental frames until the session ends, and returns the cause.
func (s *Server) streamChanges(ctx context.Context, w http.ResponseWriter, sess *session) error {
	keepAlive := time.NewTimer(sess.period / 2)
	defer keepAlive.Stop()

	var (
		sentVersion uint64
		outdated    <-chan struct{} // set during a pause
	)
	for {
		idle := false
		select {
		case <-sess.wake:
		case <-outdated: // planners wait for the node to confirm the new version
			outdated = nil
			keepAlive.Reset(rand.N(sess.period / 2))
			continue
		case <-keepAlive.C:
			idle = true
			if age, ok := s.liveness.age(sess.node); ok && age > maxSilentPeriods*sess.period {
				return errSilent
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}

		s.mu.Lock()
		v, dirty := s.view, sess.dirty
		sess.dirty = nil // take ownership of the map
		mayPause := len(s.sessions) >= manySessions
		s.mu.Unlock()

		f, changed, err := sess.incrementalFrame(v, dirty)
		if err != nil {
			return err
		}
		if changed {
			s.changesSent.Add(1)
		} else if !idle {
			continue
		}

		outdated = nil
		if mayPause && !changed && v.version == sentVersion {
			f.Pause, outdated = restPause/2+rand.N(restPause/2), v.outdated
		}
		if err := s.sendFrame(ctx, w, sess, f); err != nil {
			return err
		}

		sentVersion = v.version
		keepAlive.Reset(sess.period/2 + f.Pause)
	}
}

// completeFrame builds a session's first frame, which has all of the node's assignments.
func (sess *session) completeFrame(v *view) (*protocol.Frame, error) {
	sess.mesh = v.mesh
	sess.managers = v.managers
	sess.period = v.period

	m, err := sess.mesh.fullUpdate()
	if err != nil {
		return nil, err
	}

	f := &protocol.Frame{
		Complete:        true,
		Epoch:           v.epoch,
		Version:         v.version,
		HeartbeatPeriod: v.period,
		Managers:        v.managers,
		Mesh:            m,
	}
	for t := range v.snap.TasksByNode(sess.node) {
		if !isAssigned(t) {
			continue
		}

		t = sess.admitTask(v, t)
		sess.addTask(v, f, t)
		sess.files.updateTask(v.snap, t.ID, t)
	}

	var more bool
	f.Files, _, more = sess.files.takeChanges(v.snap)
	if more {
		sess.notify()
	}

	sess.addPortListChange(v, f)
	sess.addEdgeChange(v, f)
	sess.addVolumeChange(v, f)
	sess.addImageChange(v, f)
	return f, sess.addOverlayChanges(v, f)
}

// withoutProvisionalStop returns the task as its node should see it. A node that returns must not stop a stranded
// task before the leader has decided whether to take it back, which it does when it marks the node ready.
func withoutProvisionalStop(snap *store.Snapshot, t *cluster.Task) *cluster.Task {
	if !snap.IsStranded(t) {
		return t
	}

	t = cluster.ShallowCopy(t)
	t.DesiredState = swarm.TaskStateRunning
	t.Version.Index = 0 // differs from the record's, so that the record is sent later
	return t
}

// isAssigned reports whether a task has been handed to its node.
func isAssigned(t *cluster.Task) bool {
	return !cluster.StateBefore(t.Status.State, swarm.TaskStateAssigned)
}

// incrementalFrame builds a frame with the node's changes up to v, and reports whether there are any.
func (sess *session) incrementalFrame(v *view, dirty map[string]struct{}) (*protocol.Frame, bool, error) {
	f := &protocol.Frame{Epoch: v.epoch, Version: v.version}
	for id := range dirty {
		t, ok := store.Get[*cluster.Task](v.snap, id)
		_, sent := sess.sent[id]
		assigned := ok && t.NodeID == sess.node && isAssigned(t)
		if assigned {
			t = sess.admitTask(v, t)
			sess.files.updateTask(v.snap, id, t)
		} else {
			sess.files.updateTask(v.snap, id, nil)
		}

		switch {
		case assigned:
			sess.addTask(v, f, t)
		case sent:
			f.Removed = append(f.Removed, id)
			delete(sess.sent, id)
		}
	}

	slices.SortFunc(f.Tasks, func(a, b *cluster.Task) int { return strings.Compare(a.ID, b.ID) })
	slices.Sort(f.Removed)

	var more bool
	f.Files, f.DroppedFiles, more = sess.files.takeChanges(v.snap)
	if more {
		sess.notify()
	}

	var err error
	f.Mesh, err = v.mesh.updateSince(sess.mesh)
	if err != nil {
		return nil, false, err
	}

	sess.mesh = v.mesh
	sess.addPortListChange(v, f)
	sess.addEdgeChange(v, f)
	sess.addVolumeChange(v, f)
	sess.addImageChange(v, f)
	if err := sess.addOverlayChanges(v, f); err != nil {
		return nil, false, err
	}

	if v.period != sess.period {
		f.HeartbeatPeriod = v.period
		sess.period = v.period
	}

	if !slices.Equal(v.managers, sess.managers) {
		f.Managers = v.managers
		sess.managers = v.managers
	}

	changed := len(f.Tasks)+len(f.Removed) > 0 ||
		f.ChangesOverlays() ||
		len(f.Files)+len(f.DroppedFiles) > 0 ||
		f.Edge != nil || f.EdgeChange != nil || f.EdgeGone || f.Volumes != nil || f.Images != nil ||
		f.Mesh != nil || f.PortLists != nil || f.HeartbeatPeriod != 0 || f.Managers != nil
	return f, changed, nil
}

// encodePart encodes f. Only the parts of complete frames wait for a slot, so that keep-alives are never delayed.
func (s *Server) encodePart(ctx context.Context, f *protocol.Frame, isComplete bool) ([]byte, error) {
	if isComplete {
		select {
		case s.encodeSlots <- struct{}{}:
			defer func() { <-s.encodeSlots }()
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}

	return protocol.EncodeFrame(f)
}

func (s *Server) sendFrame(ctx context.Context, w http.ResponseWriter, sess *session, f *protocol.Frame) error {
	for _, part := range f.Split() {
		part.Now = s.cfg.Store.Now()
		b, err := s.encodePart(ctx, part, f.Complete)
		if err != nil {
			return err
		}
		if err := writePart(ctx, w, b); err != nil {
			return err
		}
	}

	return http.NewResponseController(w).Flush()
}

func writePart(ctx context.Context, w http.ResponseWriter, b []byte) error {
	c := http.NewResponseController(w)
	if err := c.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return err
	}

	for piece := range slices.Chunk(b, framePieceBytes) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if _, err := w.Write(piece); err != nil {
			return err
		}
	}

	return nil
}

var errNoPeer = errors.New("the request did not come over a link of the swarm")

func writeError(w http.ResponseWriter, code int, err error) { http.Error(w, err.Error(), code) }
