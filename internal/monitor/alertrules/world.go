package alertrules

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/status"
	"shoal.dev/shoal/internal/volume/homes"
)

// patience is longer than the console's, since an alert wakes somebody.
var patience = status.Patience{Exits: maxRestarts, Start: deployGrace}

// Signals holds what a manager knows beyond the records. Its maps are by node ID, and nil until it knows.
type Signals struct {
	Reports map[string]*usage.Report
	// Voters has an entry for each manager with a vote, which is true if the manager can be reached.
	Voters map[string]bool
	// ClockOffsets has an entry for each node whose clock is too far off.
	ClockOffsets map[string]time.Duration
	// ClockJump is the latest jump of this manager's clock.
	ClockJump store.ClockJump
	// ExpiredWorkers has the source address of each worker that asks to replace its expired certificate.
	ExpiredWorkers map[string]netip.Addr
	// RefusedLogins tells whether registries refuse the swarm's credentials, by the key of the record.
	RefusedLogins map[string]bool

	Outside  Outside
	Requests Requests
}

// World holds all that rules look at.
type World struct {
	snap     *store.Snapshot
	now      time.Time
	signals  Signals
	nodes    map[string]*cluster.Node
	services map[string]*service
}

// service holds a service with a summary of its tasks.
type service struct {
	*cluster.Service
	status.Assessment
	// usage is nil if no task was measured. It is partial if a node with a running task has not reported.
	usage    *usage.Row
	partial  bool
	lastKill *usage.Kill
}

// NewWorld summarizes the records, in one pass over all tasks.
func NewWorld(snap *store.Snapshot, now time.Time, signals Signals) *World {
	w := &World{
		snap:     snap,
		now:      now,
		signals:  signals,
		nodes:    map[string]*cluster.Node{},
		services: map[string]*service{},
	}
	for n := range store.List[*cluster.Node](snap) {
		w.nodes[n.ID] = n
	}

	forVerdicts := status.Signals{Requests: signals.Requests.Recent, LostVolumes: homes.DescribeLosses(snap, now)}
	for s := range store.List[*cluster.Service](snap) {
		w.services[s.ID] = w.summarize(s, forVerdicts)
	}

	w.addReports()
	return w
}

func (w *World) addReports() {
	sums := usage.Sums{}
	for _, report := range w.signals.Reports {
		for id, part := range report.Services {
			sums.Add(id, part)
		}
		for _, kill := range report.Kills {
			if s := w.services[kill.ServiceID]; s != nil && (s.lastKill == nil || kill.At.After(s.lastKill.At)) {
				s.lastKill = &kill
			}
		}
	}

	for id, row := range sums.Rows() {
		if s := w.services[id]; s != nil {
			s.usage = &row
		}
	}
}

func (w *World) summarize(record *cluster.Service, signals status.Signals) *service {
	s := &service{Service: record, Assessment: status.Assess(w.snap, record, w.now, signals, patience)}
	s.partial = slices.ContainsFunc(s.Slots, func(slot status.Slot) bool {
		t := slot.FindRunning(w.snap)
		return t != nil && w.signals.Reports[t.NodeID] == nil
	})
	return s
}

func (w *World) isUp(nodeID string) bool {
	n := w.nodes[nodeID]
	return n != nil && n.Status.State != swarm.NodeStateDown
}

func nodeName(n *cluster.Node) string { return cmp.Or(n.Description.Hostname, n.ID) }
