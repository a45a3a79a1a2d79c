package dispatch

import (
	"cmp"
	"maps"
	"net/netip"
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link/protocol"
)

// maxWarnings is how many warnings of a node's engine a task keeps.
const maxWarnings = 5

// These limit what a node can add to a task's record with [cluster.Writes].
const (
	maxScannedVolumes = 64
	maxSourceLength   = 512
)

// notifyReadinessLocked marks the tasks as dirty whose [cluster.Readiness] may differ between two views. old may be nil.
func (s *Server) notifyReadinessLocked(old, v *view, events []store.Event) {
	markTasks := func(serviceID string) {
		for t := range v.snap.TasksByService(serviceID) {
			if sess := s.sessions[t.NodeID]; sess != nil && !t.Ended() {
				sess.markDirtyLocked(t.ID)
			}
		}
	}

	if old != nil && old.hasEdge != v.hasEdge {
		for svc := range store.List[*cluster.Service](v.snap) {
			markTasks(svc.ID)
		}

		return
	}

	for _, e := range events {
		before, existed := e.Old.(*cluster.Service)
		after, exists := e.New.(*cluster.Service)
		if existed && exists && !sameLabelsAndPorts(&before.Spec, &after.Spec) {
			markTasks(after.ID)
		}

		// A new revision may correct the route that a canary is waiting for, and leave its service as it is.
		if stack, ok := e.New.(*cluster.Stack); ok {
			for _, svc := range v.snap.StackServices(stack.ID) {
				markTasks(svc.ID)
			}
		}
	}
}

func sameLabelsAndPorts(a, b *swarm.ServiceSpec) bool {
	return maps.Equal(a.Labels, b.Labels) && reflect.DeepEqual(a.EndpointSpec, b.EndpointSpec)
}

// setDiagnosis copies a report's finding, sockets and answer to a recheck into the task, within their size limits.
func setDiagnosis(t *cluster.Task, st *protocol.TaskStatus) {
	t.Rechecked = st.Rechecked
	t.Finding, t.Sockets = nil, nil

	if f := st.Finding; f != nil {
		kind := cluster.FindingKind(cluster.AlertText(string(f.Kind)))
		t.Finding = &cluster.Finding{Kind: kind, Message: cluster.AlertText(f.Message), IsOverdue: f.IsOverdue}
	}

	s := st.Sockets
	if s == nil || max(len(s.Listening), len(s.Forwarded), len(s.Only), len(s.IPv6Only)) > cluster.MaxSockets {
		return
	}

	// The zone of an IPv6 address can be any text, and messages quote these addresses.
	if !slices.ContainsFunc(s.Listening, func(a netip.AddrPort) bool { return a.Addr().Zone() != "" }) {
		t.Sockets = s
	}
}

// setStartup copies what a report says about the task's start and its writes, within their size limits.
func setStartup(t *cluster.Task, st *protocol.TaskStatus) {
	var warnings []string
	for _, warning := range st.Warnings[:min(len(st.Warnings), maxWarnings)] {
		warnings = append(warnings, cluster.AlertText(warning))
	}
	t.Startup, t.Notes = st.Startup, cluster.NewTaskNotes(limitWrites(st.Writes), warnings)

	if st.Baseline != nil && len(st.Baseline.Indexes) <= cluster.MaxCheckedRoutes {
		t.Notes = cmp.Or(t.Notes, &cluster.TaskNotes{})
		t.Notes.Baseline = st.Baseline
	}
	if st.Stop == cluster.StopPending || st.Stop == cluster.StopIgnored {
		t.Notes = t.Notes.WithStop(st.Stop)
	}
}

// limitWrites returns a copy of a node's scan, or nil if it is too large. Without one, the volumes count as changed.
func limitWrites(w *cluster.Writes) *cluster.Writes {
	if w == nil || len(w.Volumes) > maxScannedVolumes {
		return nil
	}

	limited := &cluster.Writes{
		HasNotConnected: w.HasNotConnected,
		IsFinal:         w.IsFinal,
		IsUnvisited:     w.IsUnvisited,
		HasConnected:    w.HasConnected,
	}
	for _, source := range w.Volumes {
		if len(source) > maxSourceLength {
			return nil
		}

		limited.Volumes = append(limited.Volumes, source)
		if slices.Contains(w.Appended, source) {
			limited.Appended = append(limited.Appended, source)
		}
	}
	for _, file := range w.Files[:min(len(w.Files), cluster.MaxChangedFiles)] {
		limited.Files = append(limited.Files, cluster.AlertText(file))
	}
	return limited
}
