package dispatch

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/protocol"
)

const (
	// maxQueuedReports limits the queue. Further reports are rejected, and their senders retry.
	maxQueuedReports = 20_000
	// maxCommitAttempts limits how often a batch is proposed when it conflicts with other writers.
	maxCommitAttempts = 5
	// factsRetryInterval is the delay before a node's [protocol.Facts] are reported again after a failure.
	factsRetryInterval = time.Second
)

// reportQueue batches node reports. Reports that arrive while one batch is being written form the next batch.
type reportQueue struct {
	mu    sync.Mutex
	queue []*report
	wake  chan struct{} // capacity 1
}

// report is a queued node report.
type report struct {
	protocol.NodeReport
	forwarded bool
	done      chan error // capacity 1
}

// size estimates the report's size, in units of one status.
func (r *report) size() int {
	if r.Facts != nil {
		return len(r.Statuses) + 10
	}
	return len(r.Statuses) + len(r.Volumes) + len(r.Images) + len(r.ImageFailures) + 1
}

func newReportQueue() reportQueue { return reportQueue{wake: make(chan struct{}, 1)} }

func (q *reportQueue) add(r *report) error {
	q.mu.Lock()
	defer q.mu.Unlock()

	if len(q.queue) >= maxQueuedReports {
		return errors.New("this manager has too many statuses to write")
	}

	q.queue = append(q.queue, r)
	wait.Wake(q.wake)

	return nil
}

// takeBatch dequeues reports with at most [protocol.MaxStatuses] statuses, unless the first alone has more.
func (q *reportQueue) takeBatch() []*report {
	q.mu.Lock()
	defer q.mu.Unlock()

	n, i := 0, 0
	for ; i < len(q.queue); i++ {
		n += q.queue[i].size()
		if i > 0 && n > protocol.MaxStatuses {
			break
		}
	}

	batch := q.queue[:i:i]
	q.queue = q.queue[i:]
	if len(q.queue) > 0 {
		wait.Wake(q.wake)
	}

	return batch
}

func (s *Server) serveStatus(w http.ResponseWriter, r *http.Request) {
	peer, ok := link.PeerFrom(r.Context())
	if !ok {
		writeError(w, http.StatusForbidden, errNoPeer)
		return
	}

	var req protocol.StatusRequest
	if err := protocol.DecodeRequest(w, r, &req); err != nil {
		writeError(w, http.StatusBadRequest, fmt.Errorf("reading a status request: %w", err))
		return
	}

	snap := s.cfg.Store.Snapshot()
	if err := authorizeReport(snap, peer, &req); err != nil {
		s.log.Warn("status refused", "node", peer.NodeID, "error", err)
		writeError(w, http.StatusForbidden, err)
		return
	}

	if !req.Forwarded {
		s.recordContact(peer.NodeID, nil, false)
	}

	pending := make([]*report, 0, len(req.Nodes))
	for _, n := range req.Nodes {
		if n.Facts != nil && !req.Forwarded {
			n.Facts.Uplink = observeUplink(n.Facts.Uplink, r)
		}

		rep := &report{NodeReport: n, forwarded: req.Forwarded, done: make(chan error, 1)}
		if err := s.reports.add(rep); err != nil {
			writeError(w, http.StatusServiceUnavailable, err)
			return
		}

		pending = append(pending, rep)
	}

	for _, rep := range pending {
		if err := rep.wait(r.Context()); err != nil {
			writeError(w, http.StatusServiceUnavailable, err)
			return
		}
	}

	w.WriteHeader(http.StatusNoContent)
}

func (r *report) wait(ctx context.Context) error {
	select {
	case err := <-r.done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// authorizeReport returns an error if the peer may not send req. A task's node never changes, so a stale replica
// rejects nothing wrongly. Tasks that it does not know are left to the leader.
func authorizeReport(snap *store.Snapshot, p link.Peer, req *protocol.StatusRequest) error {
	if !isMember(snap, p.NodeID) {
		return fmt.Errorf("node %s is not part of the swarm", p.NodeID)
	}

	manager := isManager(snap, p)
	if req.Forwarded && !manager {
		return fmt.Errorf("node %s is not a manager of the swarm", p.NodeID)
	}

	for _, n := range req.Nodes {
		if n.NodeID != p.NodeID && !(manager && req.Forwarded) {
			return fmt.Errorf("node %s may not report for node %s", p.NodeID, n.NodeID)
		}
		if manager && req.Forwarded {
			continue // already checked by the forwarder; one bad report must not block the rest
		}
		if err := checkVolumeReports(n.Volumes); err != nil {
			return err
		}

		for _, st := range n.Statuses {
			if t, ok := store.Get[*cluster.Task](snap, st.TaskID); ok && t.NodeID != n.NodeID {
				return fmt.Errorf("task %s is not assigned to node %s", st.TaskID, n.NodeID)
			}
			if cluster.StateOrder(st.Status.State) < 0 {
				return fmt.Errorf("task %s has the unknown state %q", st.TaskID, st.Status.State)
			}
			if _, err := st.Status.Timestamp.MarshalText(); err != nil { // the store would reject the whole batch
				return fmt.Errorf("task %s has the invalid time %s", st.TaskID, st.Status.Timestamp)
			}
		}
	}

	return nil
}

// reportFacts reports a node's facts, retrying until they are accepted or ctx is done.
func (s *Server) reportFacts(ctx context.Context, node string, f *protocol.Facts) {
	for {
		rep := &report{NodeReport: protocol.NodeReport{NodeID: node, Facts: f}, done: make(chan error, 1)}
		err := s.reports.add(rep)
		if err == nil {
			err = rep.wait(ctx)
		}

		if err == nil || ctx.Err() != nil {
			return
		}

		if wait.Sleep(ctx, factsRetryInterval) != nil {
			return
		}
	}
}

// runReports commits queued reports, or forwards them to the leader, one batch at a time.
func (s *Server) runReports(ctx context.Context) error {
	for {
		select {
		case <-s.reports.wake:
		case <-ctx.Done():
			for batch := s.reports.takeBatch(); len(batch) > 0; batch = s.reports.takeBatch() {
				completeReports(batch, errStopping)
			}

			return nil
		}

		batch := s.reports.takeBatch()
		if len(batch) == 0 {
			continue
		}

		rt, self, err := s.cfg.Leader()
		if err != nil {
			completeReports(batch, fmt.Errorf("the swarm has no leader now: %w", err))
			continue
		}

		batchCtx, cancel := context.WithTimeout(ctx, leaderCallTimeout)
		if self {
			completeReports(batch, s.commitReports(batchCtx, batch))
		} else {
			forwardReports(batchCtx, rt, batch)
		}

		cancel()
	}
}

func completeReports(batch []*report, err error) {
	for _, r := range batch {
		r.done <- err
	}
}

// forwardReports sends a batch to the leader and completes its reports.
func forwardReports(ctx context.Context, rt http.RoundTripper, batch []*report) {
	var direct []*report
	req := protocol.StatusRequest{Forwarded: true}
	for _, r := range batch {
		if r.forwarded {
			// The sender mistook this manager for the leader. Forwarding again could loop.
			r.done <- store.ErrNotLeader
			continue
		}

		direct = append(direct, r)
		req.Nodes = append(req.Nodes, r.NodeReport)
	}

	if len(direct) > 0 {
		completeReports(direct, protocol.Post(ctx, rt, protocol.PathStatus, req))
	}
}

// commitReports writes a batch as one entry. After a conflict it plans again from the current records.
func (s *Server) commitReports(ctx context.Context, batch []*report) error {
	var conflict error
	for range maxCommitAttempts {
		groups := s.planReports(s.cfg.Store.Snapshot(), batch)
		if len(groups) == 0 {
			return nil
		}

		_, errs, err := s.cfg.Store.Propose(ctx, groups)
		if err != nil {
			return err
		}

		conflict = errors.Join(errs...)
		if conflict == nil {
			return nil
		}
	}

	return fmt.Errorf("too many conflicts with other writers: %w", conflict)
}

// planReports returns the changes for a batch. It skips duplicates, stale statuses and unknown tasks.
func (s *Server) planReports(snap *store.Snapshot, batch []*report) []store.Group {
	tasks := map[string]*cluster.Task{}
	nodes := map[string]*cluster.Node{}
	now := s.cfg.Store.Now()

	changes := slices.Concat(planVolumeReports(snap, batch), planImageReports(snap, batch))
	for _, r := range batch {
		for _, st := range r.Statuses {
			t := tasks[st.TaskID]
			if t == nil {
				var ok bool
				t, ok = store.Get[*cluster.Task](snap, st.TaskID)
				if !ok {
					continue
				}
			}

			if t.NodeID != r.NodeID {
				s.log.Warn("status of another node's task dropped", "task", st.TaskID, "node", r.NodeID)
				continue
			}

			// Status messages can quote specs and container output, and clients print them unfiltered.
			maskReport(snap, &st)
			st.Status.Err, st.Status.Message = text.Printable(st.Status.Err), text.Printable(st.Status.Message)
			if !statusAdvances(t, &st) {
				continue
			}

			if tasks[t.ID] == nil {
				// Only the state part is written, so the rest need not travel through the log.
				n := &cluster.Task{StateVersion: t.StateVersion, RunningAt: t.RunningAt, EndedAt: t.EndedAt}
				n.ID, n.NodeID, n.Meta = t.ID, t.NodeID, t.Meta
				n.ExposedPort = t.ExposedPort
				t = n
				tasks[t.ID] = n
				changes = append(changes, store.PutState(n))
			}

			t.SetStatus(st.Status, now)
			if st.ExposedPort != 0 {
				t.ExposedPort = st.ExposedPort
			}
			setDiagnosis(t, &st)
			setStartup(t, &st)
		}

		if r.Facts == nil {
			continue
		}

		facts := *r.Facts
		facts.UnsupportedLimits = keepKnownLimits(facts.UnsupportedLimits)
		if outer := facts.Uplink.NAT.Outer; outer.IsValid() {
			facts.Addr = outer.String()
		}

		n := nodes[r.NodeID]
		if n == nil {
			stored, ok := store.Get[*cluster.Node](snap, r.NodeID)
			if !ok || hasFacts(stored, &facts) {
				continue
			}

			n = stored.Clone().(*cluster.Node)
			nodes[n.ID] = n
			changes = append(changes, store.PutState(n))
		}

		n.Description = facts.Description
		n.Status.Addr = facts.Addr
		n.Level = facts.Level
		n.DiskFull = facts.DiskFull
		n.Encryption = facts.Encryption
		n.Addrs = facts.Addrs
		n.Boot = facts.Boot
		n.Uplink = facts.Uplink
		n.UnsupportedLimits = facts.UnsupportedLimits
	}

	groups := make([]store.Group, len(changes))
	for i, c := range changes {
		groups[i] = store.Group{Changes: []store.Change{c}, Why: "reported by the node"}
	}

	return groups
}

// keepKnownLimits returns those of the reported names that are limits, which bounds what a node can add to its record.
func keepKnownLimits(reported []string) (names []string) {
	for _, r := range cluster.Resources {
		if slices.Contains(reported, r.Name) {
			names = append(names, r.Name)
		}
	}
	return names
}

// maxReachesBytes limits what a node behind NAT can add to every node's mesh. It holds a full set of IDs.
const maxReachesBytes = 32 * cluster.MaxNodeSet

// observeUplink completes a node's own description of its uplink. Its router's address is the one that its request
// came from, whatever it says.
func observeUplink(u cluster.Uplink, r *http.Request) cluster.Uplink {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil || !u.NAT.Inner.IsGlobalUnicast() || len(u.NAT.Reaches) > maxReachesBytes {
		return cluster.Uplink{MTU: u.MTU}
	}

	u.NAT.Inner, u.NAT.Outer = u.NAT.Inner.WithZone(""), from.Addr().Unmap()
	return u
}

// hasFacts reports whether the node's record already matches f.
func hasFacts(n *cluster.Node, f *protocol.Facts) bool {
	return n.Status.Addr == f.Addr &&
		n.Level == f.Level &&
		n.Boot == f.Boot &&
		n.Uplink == f.Uplink &&
		n.DiskFull == f.DiskFull &&
		n.Encryption == f.Encryption &&
		slices.Equal(n.Addrs, f.Addrs) &&
		slices.Equal(n.UnsupportedLimits, f.UnsupportedLimits) &&
		equalEncoding(n.Description, f.Description)
}

// statusAdvances reports whether st supersedes the task's status. States never go backward, and terminal states are
// final.
func statusAdvances(t *cluster.Task, st *protocol.TaskStatus) bool {
	stored, reported := t.Status, st.Status
	switch {
	case cluster.StateOrder(reported.State) < 0, cluster.StateBefore(reported.State, stored.State):
		return false
	case reported.State != stored.State:
		return !cluster.Terminal(stored.State)
	case reported.Timestamp.Before(stored.Timestamp):
		return false
	}

	return !equalEncoding(stored, reported)
}

// equalEncoding reports whether a and b would be stored alike, so an empty list equals a missing one.
func equalEncoding(a, b any) bool {
	x, errX := store.Marshal(a)
	y, errY := store.Marshal(b)
	return errX == nil && errY == nil && bytes.Equal(x, y)
}
