package readiness

import (
	"cmp"
	"slices"
	"sync"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/datasafety"
	"shoal.dev/shoal/internal/monitor/status"
)

// Cache remembers the requirements of each spec, because deriving them means parsing labels. Use one Cache for one
// snapshot. The zero value is ready for use, also by several goroutines.
type Cache struct {
	bySpec sync.Map // a *cluster.Readiness by *swarm.ServiceSpec
}

// ForTask returns what the task's node must know to start it and to judge whether it is ready, or nil if there is
// nothing.
func (c *Cache) ForTask(snap *store.Snapshot, t *cluster.Task) *cluster.Readiness {
	svc, ok := store.Get[*cluster.Service](snap, t.ServiceID)
	if !ok {
		return nil
	}

	stack := snap.StackOf(svc)
	r := c.findRequirements(snap, stack, svc, t)
	if stack == nil {
		return r
	}

	if outdated := stack.Latest().OutdatedFiles[svc.Spec.Name]; len(outdated) > 0 {
		r = new(*cmp.Or(r, &cluster.Readiness{}))
		r.OutdatedFiles = outdated
	}
	return r
}

// findRequirements returns what a task must show, or nil if there is nothing. stack may be nil.
func (c *Cache) findRequirements(
	snap *store.Snapshot, stack *cluster.Stack, svc *cluster.Service, t *cluster.Task,
) *cluster.Readiness {
	isReplica := !t.IsSide() && t.JobIteration == nil
	mayMigrate := t.IsHook() || (!t.IsSide() && t.JobIteration != nil)
	if !isReplica && !mayMigrate {
		return nil
	}

	needsEvidence := datasafety.NeedsEvidence(stack, svc, t)
	if mayMigrate {
		if !needsEvidence {
			return nil
		}
		return &cluster.Readiness{ReportsWrites: true}
	}

	spec := specToServe(snap, svc, t)
	cached, ok := c.bySpec.Load(spec)
	if !ok {
		cached = deriveFromSpec(snap, spec)
		c.bySpec.Store(spec, cached)
	}

	r := cached.(*cluster.Readiness)
	proxied := status.ListAwaitedProxiedPorts(spec, snap.Edge() != nil, t)
	if r != nil && len(proxied) > 0 {
		r = new(*r)
		r.Routed = slices.Concat(r.Routed, proxied)
	}

	requests, baseline := listAwaitedRequests(snap, stack, t), findBaseline(stack, t)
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

// deriveFromSpec returns the requirements that are the same for all tasks of a spec, or nil if there are none.
func deriveFromSpec(snap *store.Snapshot, spec *swarm.ServiceSpec) *cluster.Readiness {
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
		if snap.Edge() != nil {
			r.Routed = cluster.RoutedPorts(spec)
		}
	}

	hasPorts := len(r.Routed)+len(r.Published) > 0
	r.ReportsSettling = isCompose && !cluster.HasOwnMonitorPeriod(spec)
	if !hasPorts && r.Timeout == 0 && !r.ReportsSockets && !r.ReportsSettling {
		return nil
	}

	wantsToWait := (isCompose || maySleep) && cluster.WaitsForPorts(spec.Labels)
	r.AwaitsPorts = wantsToWait && !sharesNetworkNamespace(snap, spec)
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
