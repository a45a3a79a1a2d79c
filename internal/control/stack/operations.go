package stack

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/destructive"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/operation"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/apierr"
)

const (
	// defaultOperationTimeout limits each wait of an operation. It leaves time to pull images.
	defaultOperationTimeout = 5 * time.Minute
	// maxOperations bounds the running operations of a stack, and apart from them those that have ended.
	maxOperations = 32
)

// Operate plans the start, stop, restart or removal of a stack, and begins it. It tries all steps on a copy of the
// cluster state first, so a refusal changes nothing. [Controller.RunOperations] makes the steps that have to wait.
func (c *Controller) Operate(
	ctx context.Context,
	stack string,
	r shoalapi.OperationRequest,
) (*shoalapi.OperationPlan, error) {
	if err := roles.Require(ctx, roles.Operate, stack); err != nil {
		return nil, err
	}
	if stack == "" {
		return nil, apierr.Invalid("invalid stack name: %q", stack)
	}

	if r.OnlyPlans {
		dryRun, err := c.fork(ctx)
		if err != nil {
			return nil, err
		}
		return dryRun.writeOperation(once.WithoutRequest(ctx), stack, r)
	}

	if operation.RemovesStack(r) {
		c.control.AwaitDetachedFromStack(ctx, stack)
	}
	return afterUpgrade(ctx, c, stack, func(ctx context.Context, c *Controller) (*shoalapi.OperationPlan, error) {
		return c.writeOperation(ctx, stack, r)
	})
}

func (c *Controller) writeOperation(
	ctx context.Context,
	stack string,
	r shoalapi.OperationRequest,
) (*shoalapi.OperationPlan, error) {
	m, snap, err := c.control.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	var nodes []operation.NodeVolumes
	if r.Removal.DeletesVolumes && snap.Preview(stack) == nil { // a preview's own job deletes its volumes
		if !roles.ActsAsAdmin(ctx) {
			return nil, errdefs.ErrPermissionDenied.WithMessage(
				"deleting volumes requires the admin role: leave out --volumes, or ask an admin")
		}
		nodes = askForVolumes(ctx, m, snap, externalSearchTimeout, func(v volume.Volume) bool {
			return v.Labels[cluster.LabelStack] != stack
		})
	}

	var plan *shoalapi.OperationPlan
	id := once.RecordID(ctx)
	err = c.inOneGroup(ctx, func(ctx context.Context, d draft) (err error) {
		plan, err = d.operate(ctx, id, stack, r, nodes)
		return err
	})
	if err != nil || plan != nil {
		return plan, err
	}

	// An earlier attempt of this request was applied, and its leader was lost before it answered.
	op, exists := store.Get[*cluster.Operation](m.Store.Snapshot(), id)
	if !exists {
		return nil, apierr.NotFound("operation", id)
	}
	return &shoalapi.OperationPlan{ID: id, Stages: op.Stages, Progress: describeProgress(op)}, nil
}

// operate writes an operation with its first steps. In a dry run, it makes all steps at once instead.
func (d draft) operate(
	ctx context.Context,
	id, stack string,
	r shoalapi.OperationRequest,
	nodes []operation.NodeVolumes,
) (*shoalapi.OperationPlan, error) {
	before, now := d.State(), d.Now()
	state := describeForOperation(ctx, before, stack, now)
	state.Nodes = nodes
	plan, err := operation.Plan(state, r)
	if err != nil {
		return nil, err
	}

	caller := check.Caller{
		IsDockerCommand: r.Removal.IsStackRm,
		IsProtected:     control.IsProtected(before, stack),
		Allow:           r.Allow,
	}
	plan.Findings = judgeAll(caller, plan.Findings)
	switch refused := shoalapi.FilterFindings(plan.Findings, shoalapi.SeverityRefusal); {
	case len(refused) > 0 && !r.OnlyPlans:
		return nil, check.Refuse(refused[0].Text, refused)
	case len(refused) > 0, len(plan.Stages) == 0:
		plan.Progress.HasEnded = len(refused) == 0
		return &plan, nil
	}

	op := &cluster.Operation{
		ID:        id,
		Stack:     stack,
		Action:    r.Kind,
		BaseIndex: before.Index(),
		Stages:    plan.Stages,
		Timeout:   cmp.Or(r.Timeout, chooseTimeout(before, stack, r.Kind)),
		KillAfter: r.KillAfter,
		MovedAt:   now,
	}
	found, failures, err := d.rehearseOperation(ctx, op)
	if err != nil {
		return nil, err
	}

	plan.Findings = append(plan.Findings, found...)
	if d.Manager.IsFork() {
		plan.Progress = shoalapi.OperationProgress{HasEnded: true, Made: len(op.Steps()),
			Failure: strings.Join(failures, "\n")}
		return &plan, nil
	}

	if err := d.beginOperation(ctx, op, r); err != nil {
		return nil, err
	}

	op, _ = store.Get[*cluster.Operation](d.State(), id)
	plan.ID, plan.Progress = id, describeProgress(op)
	return &plan, nil
}

// chooseTimeout returns the limit of each wait of an operation, unless its caller has chosen one. A task may use its
// stop_grace_period twice: for its open requests, and after its stop signal.
func chooseTimeout(snap *store.Snapshot, stack string, action cluster.OperationAction) time.Duration {
	var grace time.Duration
	for _, s := range snap.StackServices(stack) {
		task := cluster.Task{Task: swarm.Task{Spec: s.Spec.TaskTemplate}}
		grace = max(grace, task.StopGracePeriod())
	}

	if action == cluster.OperationStart {
		return defaultOperationTimeout
	}
	return max(defaultOperationTimeout, 2*grace+time.Minute)
}

func judgeAll(caller check.Caller, findings []shoalapi.PlanFinding) (judged []shoalapi.PlanFinding) {
	for _, f := range findings {
		judged = append(judged, caller.Judge(f))
	}
	return judged
}

// describeForOperation returns what a plan needs to know of a stack.
func describeForOperation(ctx context.Context, snap *store.Snapshot, name string, now time.Time) operation.State {
	stack := history.LoadStack(snap, name)
	outcomes := history.ListOutcomes(snap, stack)
	state := operation.State{
		Snap:     snap,
		Now:      now,
		Stack:    name,
		Reader:   visible.To(ctx),
		EnvFiles: destructive.ListPlaceholderFiles(cmp.Or(stack.InputsInForce(), &cluster.Inputs{})),
	}

	for i, config := range slices.Backward(snap.Revisions(name)) {
		content, err := cluster.ParseRevision(&config.Spec)
		state.Revisions = append(state.Revisions, operation.Revision{
			Outcome:   outcomes[i],
			Content:   content,
			IsDamaged: err != nil,
		})
		if outcomes[i].WasLive { // nothing is left of those before it
			break
		}
	}
	return state
}

// beginOperation stores an operation in the place of those that it contradicts, and makes the steps that are due.
func (d draft) beginOperation(ctx context.Context, op *cluster.Operation, r shoalapi.OperationRequest) (err error) {
	who, _ := roles.PersonFrom(ctx)
	op.Author, err = control.AuthorOf(d.State(), who, op.Stack)
	if err != nil {
		return err
	}

	var services []string
	for _, step := range op.Steps() {
		if step.Object == cluster.KindService {
			services = append(services, step.Name)
		}
	}

	d.supersedeOperations(op.Stack, services, op.Action, "a "+describeOperation(op.Action))
	running, ended := listOperations(d.State(), op.Stack)
	if len(running) >= maxOperations {
		return errdefs.ErrResourceExhausted.WithMessage(
			"stack " + op.Stack + " has too many operations under way: wait until one has ended")
	}

	var detail string
	if r.Removal.DeletesVolumes {
		detail = "with its volumes"
	}
	if len(r.Services) > 0 || r.Removal.OnlyServices {
		detail = strings.Join(services, ", ")
	}

	d.Put(func(tx *store.Tx) {
		store.DeleteAll(tx, ended[:max(0, len(ended)-maxOperations)])
		tx.Write(store.Create(op))
		audit.WriteForStack(ctx, tx, op.Stack, string(op.Action), detail)
	})
	return d.advanceOperation(ctx, op.ID)
}

func describeOperation(action cluster.OperationAction) string {
	if action == cluster.OperationRemove {
		return "removal"
	}
	return string(action)
}

// describeOperations returns a line of a stack's status for each of its current operations.
func describeOperations(reader visible.View, snap *store.Snapshot, stack string) (lines []string) {
	for _, op := range operation.ListCurrent(snap, stack) {
		switch name := describeOperation(op.Action); {
		case op.IsRunning():
			lines = append(lines, "A "+name+" is under way.")
		case reader.SeesValues(stack): // a failure may quote a command
			failure := strings.ReplaceAll(operation.DescribeFailure(op), "\n", "; ")
			lines = append(lines, "The last "+name+" is incomplete: "+failure)
		default:
			lines = append(lines, "The last "+name+" is incomplete.")
		}
	}
	return lines
}

// listOperations returns a stack's operations. Of those that have ended, the oldest comes first.
func listOperations(snap *store.Snapshot, stack string) (running, ended []*cluster.Operation) {
	for _, op := range store.ListOfStack[*cluster.Operation](snap, stack) {
		if op.IsRunning() {
			running = append(running, op)
		} else {
			ended = append(ended, op)
		}
	}

	slices.SortFunc(ended, func(a, b *cluster.Operation) int { return a.EndedAt.Compare(b.EndedAt) })
	return running, ended
}

// supersedeOperations ends the running operations that want the opposite for one of the services. Otherwise a stop
// that waits for its first stage would go on to the database after a start has reported success.
func (d draft) supersedeOperations(stack string, services []string, action cluster.OperationAction, successor string) {
	running, _ := listOperations(d.State(), stack)
	for _, op := range running {
		steps := op.Steps()
		if op.Action == cluster.OperationRemove { // a new service of the same name has other tasks
			steps = steps[op.Made:]
		}

		isAffected := func(step cluster.OperationStep) bool {
			return step.Object == cluster.KindService && slices.Contains(services, step.Name)
		}
		if op.Action.EndsTasks() != action.EndsTasks() && slices.ContainsFunc(steps, isAffected) {
			reason := successor + " has taken the place of this " + describeOperation(op.Action)
			d.endOperation(op.Clone().(*cluster.Operation), operation.Turn{Failure: reason})
		}
	}
}

// settleOperations refuses a new revision during a stack's removal, and lets a deploy end a stop that is under way.
func (d draft) settleOperations(sub *submission) error {
	if operation.IsBeingRemoved(d.State(), sub.stack) {
		return apierr.Refusal("%s", operation.DescribeRemoval(sub.stack))
	}

	// The other causes keep a service stopped.
	if sub.cause == transition.Deploy && !sub.IsForCommand {
		var names []string
		for _, service := range sub.Services {
			names = append(names, service.Spec.Name)
		}
		d.supersedeOperations(sub.stack, names, cluster.OperationStart, "a deploy")
	}
	return nil
}

// AwaitOperation returns how far an operation has come, once it has made more steps than given or has ended. It waits
// at most for [shoalapi.MaxOperationWait].
func (c *Controller) AwaitOperation(ctx context.Context, stack, id string, made int) (*shoalapi.OperationProgress, error) {
	m, err := c.control.ManagerFor(ctx, roles.Operate, stack)
	if err != nil {
		return nil, err
	}

	// A stale copy of the cluster state may not have the record yet.
	if err := m.ReadBarrier(ctx); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, shoalapi.MaxOperationWait)
	defer cancel()

	for {
		snap := m.Store.Snapshot()
		op, exists := store.Get[*cluster.Operation](snap, id)
		switch {
		case !exists || op.Stack != stack:
			return nil, apierr.NotFound("operation", id)
		case !op.IsRunning():
			return new(describeProgress(op)), nil
		case op.Made > made || m.Store.WaitIndex(ctx, snap.Index()+1) != nil:
			progress := describeProgress(op)
			progress.WaitsFor = history.OutcomeText(snap, stack, operation.NextTurn(snap, op, m.Store.Now()).WaitsFor)
			return &progress, nil
		}
	}
}

func describeProgress(op *cluster.Operation) shoalapi.OperationProgress {
	return shoalapi.OperationProgress{
		HasEnded:  !op.IsRunning(),
		Failure:   strings.TrimSpace(strings.Join(op.Errors, "\n") + "\n" + op.Failure),
		Made:      op.Made,
		DownNodes: op.DownNodes,
	}
}
