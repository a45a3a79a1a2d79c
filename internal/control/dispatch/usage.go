package dispatch

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/protocol"
)

const (
	// autoscaledCacheTTL is how long the set of autoscaled services is cached.
	autoscaledCacheTTL = time.Second
	// usageRetention is how long a measurement is kept. The autoscaler ignores older ones anyway.
	usageRetention = 2 * time.Minute
)

// usageTracker holds the latest resource usage of tasks. It never goes through Raft.
type usageTracker struct {
	mu           sync.Mutex
	tasks        map[string]cluster.Usage // At has a monotonic reading
	lastSweep    time.Time
	autoscaledAt time.Time       // when autoscaled was computed
	autoscaledOf uint64          // and from which version of the store
	autoscaled   map[string]bool // by service ID
}

// record stores a measurement and periodically evicts old ones.
func (u *usageTracker) record(task string, m cluster.Usage) {
	u.mu.Lock()
	defer u.mu.Unlock()

	if u.tasks == nil {
		u.tasks = map[string]cluster.Usage{}
	}

	u.tasks[task] = m
	if now := time.Now(); now.Sub(u.lastSweep) > usageRetention {
		u.lastSweep = now
		maps.DeleteFunc(u.tasks, func(_ string, m cluster.Usage) bool { return now.Sub(m.At) > usageRetention })
	}
}

// Usage returns the task's latest reported usage, with its timestamp in swarm time.
func (s *Server) Usage(taskID string) (cluster.Usage, bool) {
	s.usage.mu.Lock()
	defer s.usage.mu.Unlock()

	u, ok := s.usage.tasks[taskID]
	if ok {
		u.At = s.cfg.Store.Now().Add(-time.Since(u.At))
	}
	return u, ok
}

// servicesToMeasure returns the IDs of the autoscaled services with tasks on the node.
func (s *Server) servicesToMeasure(snap *store.Snapshot, node string) []string {
	s.usage.mu.Lock()
	if s.usage.autoscaledOf != snap.Index() && time.Since(s.usage.autoscaledAt) > autoscaledCacheTTL {
		s.usage.autoscaledAt, s.usage.autoscaledOf = time.Now(), snap.Index()
		s.usage.autoscaled = map[string]bool{}
		for svc := range store.List[*cluster.Service](snap) {
			if cluster.Autoscales(&svc.Spec) {
				s.usage.autoscaled[svc.ID] = true
			}
		}
	}

	scaled := s.usage.autoscaled
	s.usage.mu.Unlock()

	if len(scaled) == 0 {
		return nil
	}

	onNode := map[string]bool{}
	for t := range snap.TasksByNode(node) {
		if scaled[t.ServiceID] {
			onNode[t.ServiceID] = true
		}
	}

	ids := slices.Sorted(maps.Keys(onNode))
	return ids[:min(len(ids), protocol.MaxMeasured)]
}

// serveUsage records a node's measurements, or forwards them to the leader.
func (s *Server) serveUsage(w http.ResponseWriter, r *http.Request) {
	peer, ok := link.PeerFrom(r.Context())
	if !ok {
		writeError(w, http.StatusForbidden, errNoPeer)
		return
	}

	var req protocol.UsageRequest
	if err := protocol.DecodeRequest(w, r, &req); err != nil {
		writeError(w, http.StatusBadRequest, fmt.Errorf("reading a usage report: %w", err))
		return
	}

	snap := s.cfg.Store.Snapshot()
	switch manager := isManager(snap, peer); {
	case !isMember(snap, peer.NodeID):
		writeError(w, http.StatusForbidden, fmt.Errorf("node %s is not part of the swarm", peer.NodeID))
		return
	case req.NodeID != peer.NodeID && !(manager && req.Forwarded), req.Forwarded && !manager:
		writeError(w, http.StatusForbidden, fmt.Errorf("node %s may not report for node %s", peer.NodeID, req.NodeID))
		return
	case len(req.Tasks) > protocol.MaxStatuses:
		writeError(w, http.StatusBadRequest,
			fmt.Errorf("%d tasks are too many, at most %d", len(req.Tasks), protocol.MaxStatuses))
		return
	}

	rt, self, err := s.cfg.Leader()
	if err == nil && !self && req.Forwarded {
		err = store.ErrNotLeader
	}
	if err != nil {
		writeError(w, http.StatusServiceUnavailable, err)
		return
	}

	if !self {
		ctx, cancel := context.WithTimeout(r.Context(), leaderCallTimeout)
		defer cancel()

		req.Forwarded = true
		if err := protocol.Post(ctx, rt, protocol.PathUsage, req); err != nil {
			writeError(w, http.StatusServiceUnavailable, err)
			return
		}

		w.WriteHeader(http.StatusNoContent)
		return
	}

	for _, u := range req.Tasks {
		t, ok := store.Get[*cluster.Task](snap, u.TaskID)
		// The last condition also rejects NaN.
		if !ok || t.NodeID != req.NodeID || u.NanoCPUs < 0 || u.MemoryBytes < 0 || !(u.Connections >= 0) {
			continue
		}

		s.usage.record(u.TaskID, cluster.Usage{
			At:          time.Now(),
			NanoCPUs:    u.NanoCPUs,
			MemoryBytes: u.MemoryBytes,
			Connections: u.Connections,
		})
	}

	w.WriteHeader(http.StatusNoContent)
}
