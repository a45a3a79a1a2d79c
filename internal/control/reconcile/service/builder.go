package service

import (
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/stack/readiness"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/volume/homes"
)

// planBuilder accumulates the plan for one service. Its methods only add changes to the plan; the snapshot and the
// slots read from it do not reflect them.
type planBuilder struct {
	snap *store.Snapshot
	env  reconcile.Env
	plan reconcile.Plan
	// stored is the service's record. svc is the service as it is in force for its replicas: a copy that must not be
	// stored while it waits for its hooks or awaits promotion.
	stored, svc *cluster.Service
	// usesMesh is set if the service's tasks need an address on the routing mesh.
	usesMesh bool
	// retiring maps each slot in which a task from an earlier run of the job may still be running to the deadline for
	// that task to stop.
	retiring map[slotID]time.Time
	// noted is set once the plan has added a note to the rollout's status.
	noted bool
	// forecast is made when a rollout is about to replace a serving task.
	forecast *placement.Forecast
	// startingSlots counts the slots that are down until a new task runs. It is nil until reserveLateHandover needs it.
	startingSlots *uint64
	// writingHooks holds the hooks with which no replica may share a volume.
	writingHooks []*cluster.Task
	// meeting is nil unless the service has companions.
	meeting *homes.Meeting
	// ports finds the ports that new tasks must open before they are ready.
	ports readiness.PortFinder
	// lendsNamespace returns the result of hasBorrower. It searches once.
	lendsNamespace func() bool
	// presentHostnames returns the result of findPresentHostnames. It searches once.
	presentHostnames func() map[string]string
	// claims holds the claims of the service's slots, by claim ID.
	claims map[string]*cluster.Claim
	// constraints caches parsed placement constraints by their text.
	constraints map[string][]cluster.Constraint
}

// newPlanBuilder returns the builder for a service. hasTemplate is false if it has waited for its hooks since its
// creation.
func newPlanBuilder(snap *store.Snapshot, svc *cluster.Service, env reconcile.Env) (b *planBuilder, hasTemplate bool) {
	inForce, hasTemplate := svc.InForce()
	lendsNamespace := sync.OnceValue(func() bool { return hasBorrower(snap, svc) })
	return &planBuilder{
		snap:         snap,
		env:          env,
		stored:       svc,
		svc:          inForce,
		meeting:      homes.FindMeeting(snap, svc),
		usesMesh:     snap.NeedsMesh(svc),
		writingHooks: findWritingHooks(snap, svc),

		ports:            readiness.NewPortFinder(snap, svc, inForce, lendsNamespace),
		lendsNamespace:   lendsNamespace,
		presentHostnames: sync.OnceValue(func() map[string]string { return findPresentHostnames(snap, svc) }),
	}, hasTemplate
}

// addGroup adds changes that commit atomically. The reason is for diagnostics.
func (b *planBuilder) addGroup(reason string, changes ...store.Change) {
	b.plan.Groups = append(b.plan.Groups, store.Group{Why: reason, Changes: changes})
}

// replanAt asks for the service to be planned again no later than at.
func (b *planBuilder) replanAt(at time.Time) {
	b.plan.ReplanAt = order.Earliest(b.plan.ReplanAt, at)
}

// removeTask sets the task's desired state to remove, which is final.
func (b *planBuilder) removeTask(t *cluster.Task, reason string) {
	if t.DesiredState != swarm.TaskStateRemove {
		b.addGroup(reason, desiredStateChange(t, swarm.TaskStateRemove))
	}
}

// desiredStateChange returns the change that sets a task's desired state.
func desiredStateChange(t *cluster.Task, s swarm.TaskState) store.Change {
	c := cluster.ShallowCopy(t)
	c.DesiredState = s
	return store.PutSpec(c)
}

// newTask returns a task built from the spec in force. It does not add it to the plan.
func (b *planBuilder) newTask(id slotID) *cluster.Task {
	t := b.newTaskOf(b.svc, id)
	b.inheritIdentity(t)
	if b.mustNotStart() {
		b.deferStart(t)
	}
	return t
}

func (b *planBuilder) newTaskOf(svc *cluster.Service, id slotID) *cluster.Task {
	t := &cluster.Task{
		ServiceName: svc.Spec.Name,
		SpecVersion: svc.Version.Index,
		Global:      id.node != "",
	}
	t.ID = b.env.NewID()
	t.Labels = svc.Spec.Labels
	t.Spec = svc.Spec.TaskTemplate
	t.HostPorts = cluster.HostPorts(svc.Spec.EndpointSpec)
	t.Access = cluster.AccessOf(svc)
	t.ServiceID = svc.ID
	t.Slot, t.NodeID = id.number, id.node
	t.DesiredState = b.targetState()
	if job := svc.JobStatus; job != nil {
		t.JobIteration = &swarm.Version{Index: job.JobIteration.Index}
	}

	isCompose := cluster.IsComposeMode(t.Labels)
	if isCompose {
		t.KeepsData = cluster.WantsSlotVolumes(&svc.Spec) && !mayOverlap(&svc.Spec)
		t.IgnoresHealthUntilReady = !isOnProbation(svc)
	}

	if svc.JobStatus == nil {
		if isCompose || cluster.MaySleep(&svc.Spec) {
			t.AwaitedPorts = b.ports.FindAwaited(svc)
			t.Expectation = cluster.ExpectPorts(b.ports.FindExpected(svc, t.AwaitedPorts))
		}
		t.SurvivesReadyTimeout = isCompose && readiness.MayBeMigrating(b.snap.StackOf(svc), svc)
		t.TakesVIP = isCompose && b.takesVIP(svc, t)
	}

	t.Status = swarm.TaskStatus{State: swarm.TaskStateNew, Message: "created", Timestamp: b.env.Now}
	if !b.usesMesh && len(cluster.SwarmNetworkIDs(&t.Spec)) == 0 { // no address to allocate: go straight to placement
		t.Status.State, t.Status.Message = swarm.TaskStatePending, "pending task scheduling"
	}

	return t
}

// mayOverlap reports whether two tasks of one slot may run at once, and so must not share a volume that no spec names.
func mayOverlap(spec *swarm.ServiceSpec) bool {
	return slices.ContainsFunc([]*swarm.UpdateConfig{spec.UpdateConfig, spec.RollbackConfig},
		func(c *swarm.UpdateConfig) bool { return c != nil && c.Order == swarm.UpdateOrderStartFirst })
}

// isOnProbation reports whether an unhealthy new task would roll the service's update back, as its user has asked.
func isOnProbation(svc *cluster.Service) bool {
	isUpdate := svc.PreviousSpec != nil && svc.UpdateStatus != nil && svc.UpdateStatus.State == swarm.UpdateStateUpdating
	return isUpdate && (svc.AwaitsPromotion() || svc.FailureAction() == swarm.UpdateFailureActionRollback)
}

// targetState returns the desired state that lets a task start: complete for jobs, running otherwise.
func (b *planBuilder) targetState() swarm.TaskState {
	if b.svc.JobStatus != nil {
		return swarm.TaskStateComplete
	}
	return swarm.TaskStateRunning
}
