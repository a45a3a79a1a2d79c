package manager

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
)

// Nodes report to their manager at the end of each interval. Half an interval later, every manager fetches the reports
// that the others have received, adds them up and records the sums. None of this needs a leader.
const (
	pathReports = "/manager/v1/reports" // returns []nodeReport

	collectDelay   = usage.Interval / 2
	collectTimeout = 3 * time.Second
	// maxReportAge admits one report of each node into a round, however their clocks differ.
	maxReportAge = usage.Interval + 2*time.Second
	// maxReportSize, in bytes, fits a node with 3,000 services, and an edge with all its tallies.
	// maxReportsSize limits the response of pathReports.
	maxReportSize  = 8 << 20
	maxReportsSize = 64 << 20
	// maxNameLen limits the IDs, host names and stack names in the history.
	maxNameLen = 255
)

// nodeReport is a report that a manager has checked.
type nodeReport struct {
	usage.Report
	NodeID string

	receivedAt time.Time
}

// usageBoard holds the swarm's current resource usage. It never goes through Raft.
type usageBoard struct {
	mu       sync.Mutex
	received map[string]*nodeReport // from the nodes that are linked to this manager, by node ID
	current  map[string]*nodeReport // from all nodes in the latest round; replaced, never modified
	reached  []swarm.Peer           // the other managers that responded in that round

	requests requestBoard
}

func (b *usageBoard) receive(r *nodeReport) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.received == nil {
		b.received = map[string]*nodeReport{}
	}
	b.received[r.NodeID] = r
}

// recentReports returns what this manager has received for the latest interval, and forgets the rest.
func (b *usageBoard) recentReports() []*nodeReport {
	b.mu.Lock()
	defer b.mu.Unlock()

	maps.DeleteFunc(b.received, func(_ string, r *nodeReport) bool { return time.Since(r.receivedAt) > maxReportAge })
	return slices.Collect(maps.Values(b.received))
}

func (b *usageBoard) setCurrent(reports map[string]*nodeReport, reached []swarm.Peer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.current, b.reached = reports, reached
}

func (b *usageBoard) reachedManagers() []swarm.Peer {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.reached
}

// currentReports returns the reports of the latest round by node ID, or nil before the first round.
func (b *usageBoard) currentReports() map[string]*nodeReport {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.current
}

// handleUsage accepts a node's report about itself.
func (m *Manager) handleUsage(w http.ResponseWriter, r *http.Request) {
	peer, _ := link.PeerFrom(r.Context())
	snap := m.store.Snapshot()
	node, ok := store.Get[*cluster.Node](snap, peer.NodeID)
	if !ok {
		rpc.Respond(w, nil, errdefs.ErrPermissionDenied.WithMessage("node "+peer.NodeID+" is not part of the swarm"))
		return
	}

	report := usage.Report{Node: usage.EmptyRow()}
	if !rpc.ReadLargeRequest(w, r, &report, maxReportSize) {
		return
	}

	restrictReport(&report, snap, node, m.store.Now())
	m.usage.receive(&nodeReport{Report: report, NodeID: node.ID, receivedAt: time.Now()})
	rpc.Respond(w, struct{}{}, nil)
}

// restrictReport drops the sums of services that have no task on the node, and takes all names from the records.
func restrictReport(r *usage.Report, snap *store.Snapshot, node *cluster.Node, now time.Time) {
	onNode := map[string]bool{}
	for t := range snap.TasksByNode(node.ID) {
		onNode[t.ServiceID] = true
	}
	maps.DeleteFunc(r.Services, func(id string, _ usage.Row) bool { return !onNode[id] })

	restrictEdgeCounts(r, snap, node)

	// A killed task's record may be gone already.
	claimed := r.Kills[:min(len(r.Kills), usage.MaxKills)]
	r.Kills = nil
	for _, k := range claimed {
		svc, ok := store.Get[*cluster.Service](snap, k.ServiceID)
		if !ok || now.Sub(k.At).Abs() > 2*usage.KillRepeat {
			continue
		}

		task := cluster.Task{ServiceName: svc.Spec.Name}
		task.Slot, task.NodeID = k.Slot, node.ID
		k.ID, k.Name = clipName(k.ID), task.Name()
		k.Service, k.Stack = svc.Spec.Name, serviceSubject(svc).Stack
		k.NodeID, k.Node = node.ID, nodeSubject(node).Name
		r.Kills = append(r.Kills, k)
	}
}

func clipName(s string) string { return fmt.Sprintf("%.*s", maxNameLen, s) }

func serviceSubject(s *cluster.Service) usage.Subject {
	return usage.Subject{ID: s.ID, Name: s.Spec.Name, Stack: clipName(s.Spec.Labels[cluster.LabelStack])}
}

func nodeSubject(n *cluster.Node) usage.Subject {
	if n.Description.Hostname == "" {
		return usage.Subject{ID: n.ID, Name: n.ID}
	}
	return usage.Subject{ID: n.ID, Name: clipName(n.Description.Hostname)}
}

func (m *Manager) handleReports(w http.ResponseWriter, _ *http.Request) {
	rpc.Respond(w, m.usage.recentReports(), nil)
}

// collectUsage runs a round in each interval until ctx is done.
func (m *Manager) collectUsage(ctx context.Context) error {
	copier := newHistoryCopier(m)
	defer copier.wait()

	meter := &requestMeter{startedAt: m.store.Now()}
	defer func() { m.cfg.History.SaveMarks(meter.marks) }()

	for {
		now := m.store.Now().Add(-collectDelay)
		end := usage.NextRound(now)
		if wait.Sleep(ctx, end.Sub(now)) != nil {
			return nil
		}

		reports, reached := m.fetchReports(ctx)
		if ctx.Err() != nil {
			return nil
		}

		m.usage.setCurrent(reports, reached)
		m.recordUsage(end.Add(-usage.Interval), reports)
		m.recordRequests(meter, end.Add(-usage.Interval), reports)
		if !meter.awaitsEdges(m.store.Snapshot(), end) {
			copier.catchUp(ctx, reached, end)
		}
	}
}

// fetchReports returns the recent reports of all managers by node ID, and the other managers that responded.
func (m *Manager) fetchReports(ctx context.Context) (reports map[string]*nodeReport, reached []swarm.Peer) {
	ctx, cancel := context.WithTimeout(ctx, collectTimeout)
	defer cancel()

	all := m.usage.recentReports()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, p := range m.Managers() {
		_, ok := m.store.Snapshot().Node(p.NodeID)
		if !ok || p.NodeID == m.cfg.NodeID {
			continue
		}

		wg.Go(func() {
			var theirs []*nodeReport
			l, err := m.peers.get(ctx, p.Addr)
			if err == nil {
				err = rpc.PostLarge(ctx, l.Client(), pathReports, struct{}{}, &theirs, maxReportsSize)
			}
			if err != nil {
				m.log.Debug("cannot fetch usage reports", "manager", p.NodeID, "error", err)
				return
			}

			mu.Lock()
			defer mu.Unlock()
			all = append(all, theirs...)
			reached = append(reached, p)
		})
	}
	wg.Wait()

	reports = map[string]*nodeReport{}
	for _, r := range all {
		if r != nil {
			reports[r.NodeID] = r
		}
	}

	return reports, reached
}

// recordUsage adds the reports of one interval to the history.
func (m *Manager) recordUsage(start time.Time, reports map[string]*nodeReport) {
	snap := m.store.Snapshot()
	var nodes, services []usage.Measurement
	var kills []usage.Kill
	sums := usage.Sums{}
	for _, r := range reports {
		if n, ok := store.Get[*cluster.Node](snap, r.NodeID); ok {
			nodes = append(nodes, usage.Measurement{Subject: nodeSubject(n), Row: r.Node})
		}
		for id, part := range r.Services {
			sums.Add(id, part)
		}
		kills = append(kills, r.Kills...)
	}

	for id, row := range sums.Rows() {
		if s, ok := store.Get[*cluster.Service](snap, id); ok {
			services = append(services, usage.Measurement{Subject: serviceSubject(s), Row: row})
		}
	}

	m.cfg.History.Add(usage.Nodes, start, nodes)
	m.cfg.History.Add(usage.Services, start, services)
	m.cfg.History.AddKills(kills)
}

// historyWarnings returns a message for each node whose history has run out of space.
func (m *Manager) historyWarnings() (out []string) {
	reports := m.usage.currentReports()
	for n := range store.List[*cluster.Node](m.store.Snapshot()) {
		if r := reports[n.ID]; r != nil && r.HistoryFull {
			out = append(out, fmt.Sprintf(
				`node %s has no room for more metrics history: raise "history-size" in its daemon.json`,
				nodeSubject(n).Name))
		}
	}
	return out
}

// UsageReports returns the latest report of each node by its ID, or nil if there are no current ones.
func (m *Manager) UsageReports() map[string]*usage.Report {
	current := m.usage.currentReports()
	if current == nil {
		return nil
	}

	reports := map[string]*usage.Report{}
	for id, r := range current {
		reports[id] = &r.Report
	}
	return reports
}
