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
	"shoal.dev/shoal/internal/control/stack/datasafety"
	"shoal.dev/shoal/internal/control/stack/readiness"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/monitor/status"
)

// maxWarnings is how many warnings of a node's engine a task keeps.
const maxWarnings = 5

// These limit what a node can add to a task's record with [cluster.Writes].
const (
	maxScannedVolumes = 64
	maxSourceLength   = 512
)

// readinessOf returns what the task's node must know to judge whether it is ready, or nil if there is nothing.
func (v *view) readinessOf(t *cluster.Task) *cluster.Readiness {
	isReplica := !t.IsSide() && t.JobIteration == nil
	mayMigrate := t.IsHook() || (!t.IsSide() && t.JobIteration != nil)
	if !isReplica && !mayMigrate {
		return nil
	}

	svc, ok := store.Get[*cluster.Service](v.snap, t.ServiceID)
	if !ok {
		return nil
	}

	stack := v.snap.StackOf(svc)
	needsEvidence := datasafety.NeedsEvidence(stack, svc, t)
	if mayMigrate {
		if !needsEvidence {
			return nil
		}
		return &cluster.Readiness{ReportsWrites: true}
	}

	spec := specToServe(v.snap, svc, t)
	cached, ok := v.readiness.Load(spec)
	if !ok {
		cached = v.deriveReadiness(spec)
		v.readiness.Store(spec, cached)
	}

	r := cached.(*cluster.Readiness)
	proxied := status.ListAwaitedProxiedPorts(spec, v.hasEdge, t)
	if r != nil && len(proxied) > 0 {
		r = new(*r)
		r.Routed = slices.Concat(r.Routed, proxied)
	}

	requests, baseline := readiness.ListAwaited(v.snap, stack, t), readiness.FindBaseline(stack, t)
	isAsked := len(requests) > 0 || baseline != nil
	if isAsked && r != nil && r.AwaitsPorts {
		r = new(*r)
		r.Requests, r.Baseline = requests, baseline
	}

	if needsEvidence {
		r = new(*cmp.Or(r, &cluster.Readiness{}))
		r.ReportsWrites = true

		check := stack.ActiveWriteCheck()
		r.ScansNow = check != nil && slices.Contains(check.Services, svc.ID)
	}
	return r
}

// specToServe returns the spec whose routes and ports a task must serve. That is its service's, unless a rollout has
// given the service the task's template ahead of the routes that belong to it, as it does for canaries.
func specToServe(snap *store.Snapshot, svc *cluster.Service, t *cluster.Task) *swarm.ServiceSpec {
	stack, ok := store.Get[*cluster.Stack](snap, svc.Spec.Labels[cluster.LabelStack])
	if !ok || !stack.IsRollingOut() {
		return &svc.Spec
	}

	for _, c := range stack.Rollout.Changes {
		isHalfMade := c.Progress > cluster.ChangeWaits && c.Progress < cluster.ChangeMade
		if c.ID == svc.ID && c.Spec != nil && isHalfMade && t.MatchesService(svc) {
			return c.Spec
		}
	}

	return &svc.Spec
}

func (v *view) deriveReadiness(spec *swarm.ServiceSpec) *cluster.Readiness {
	r := &cluster.Readiness{}
	if _, ok := spec.Labels[cluster.LabelReadyTimeout]; ok {
		r.Timeout = cluster.ReadyTimeout(spec.Labels)
	}

	// In every compatibility mode, the request that wakes a stack waits until its programs listen again.
	isCompose, maySleep := cluster.IsComposeMode(spec.Labels), cluster.MaySleep(spec)

	// A task on the host's network would report the sockets of the whole machine.
	if !cluster.UsesNetwork(&spec.TaskTemplate, cluster.HostNetwork) {
		_, hasQueueLabel := spec.Labels[cluster.LabelQueueTimeout]
		r.ReportsSockets = isCompose || hasQueueLabel || maySleep
		r.Published = cluster.PublishedTargets(spec)
		if v.hasEdge {
			r.Routed = cluster.RoutedPorts(spec)
		}
	}

	hasPorts := len(r.Routed)+len(r.Published) > 0
	r.ReportsSettling = isCompose && !cluster.HasOwnMonitorPeriod(spec)
	if !hasPorts && r.Timeout == 0 && !r.ReportsSockets && !r.ReportsSettling {
		return nil
	}

	wantsToWait := (isCompose || maySleep) && cluster.WaitsForPorts(spec.Labels)
	r.AwaitsPorts = wantsToWait && !sharesNetworkNamespace(v.snap, spec)
	return r
}

// sharesNetworkNamespace reports whether another service runs in this one's network namespace, as behind a VPN. The
// listener may then belong to that service, which starts only once this one is running.
func sharesNetworkNamespace(snap *store.Snapshot, spec *swarm.ServiceSpec) bool {
	name := spec.Labels[cluster.LabelStack]

	var others []*swarm.ServiceSpec
	for _, svc := range snap.StackServices(name) {
		others = append(others, &svc.Spec)
	}
	if stack, ok := store.Get[*cluster.Stack](snap, name); ok {
		others = slices.AppendSeq(others, stack.Specs()) // the rollout may not have created it yet
	}

	return slices.ContainsFunc(others, func(other *swarm.ServiceSpec) bool {
		c := other.TaskTemplate.ContainerSpec
		return c != nil && name+"_"+c.Labels[cluster.LabelNetworkOf] == spec.Name
	})
}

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
