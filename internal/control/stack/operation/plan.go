// Package operation decides about the start, stop, restart and removal of a stack. It is pure: package stack gives it
// the cluster state, and makes the changes.
//
// [Plan] turns a request into stages of steps, and into findings. [NextTurn] says whether the next stage of a running
// operation may begin: a service starts after its dependencies have met their conditions, and stops after the tasks of
// its dependents have ended. The files in testdata pin the plans.
package operation

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/text"
)

// State is a stack at one moment.
type State struct {
	Snap *store.Snapshot
	// Now is in swarm time.
	Now   time.Time
	Stack string
	// Reader is what the caller may see of other stacks.
	Reader visible.View
	// Revisions has the stack's revisions from the newest back to the last that was live.
	Revisions []Revision
	// EnvFiles has the files that have given the placeholders their values.
	EnvFiles []string
	// Nodes has each node's volumes, if the request deletes some.
	Nodes []NodeVolumes
}

// Revision is a revision with what has become of it.
type Revision struct {
	cluster.Outcome
	Content cluster.Revision
	// IsDamaged means that the content cannot be read.
	IsDamaged bool
}

// planner makes one plan.
type planner struct {
	State
	request  shoalapi.OperationRequest
	graph    *graph
	findings []shoalapi.PlanFinding
}

// Plan returns the stages of an operation, and its findings, which have no severity yet. It fails only for a request
// that makes no sense, such as one that names an unknown service.
func Plan(state State, request shoalapi.OperationRequest) (shoalapi.OperationPlan, error) {
	p := &planner{State: state, request: request, graph: newGraph(state.Snap, state.Stack)}
	if request.Timeout < 0 || (request.KillAfter != nil && *request.KillAfter < 0) {
		return shoalapi.OperationPlan{}, apierr.Invalid("the timeouts of an operation must not be negative")
	}
	if request.Kind != cluster.OperationRemove && IsBeingRemoved(state.Snap, state.Stack) {
		p.find(check.BeingRemoved, shoalapi.Remedy{}, "%s", DescribeRemoval(state.Stack))
		return shoalapi.OperationPlan{Findings: p.findings}, nil
	}
	if request.Removal.DeletesVolumes && !RemovesStack(request) {
		return shoalapi.OperationPlan{}, apierr.Invalid("only the removal of a whole stack deletes volumes")
	}

	stages, err := p.planStages()
	if err == nil {
		err = p.checkKillAfter(stages)
	}
	return shoalapi.OperationPlan{Stages: stages, Findings: p.findings}, err
}

func (p *planner) planStages() ([][]cluster.OperationStep, error) {
	if RemovesStack(p.request) {
		return p.planStackRemoval(), nil
	}

	chosen, err := p.findServices()
	if err != nil {
		return nil, err
	}

	switch p.request.Kind {
	case cluster.OperationStart:
		return p.planStart(chosen), nil
	case cluster.OperationRestart:
		return p.planRestart(chosen), nil
	case cluster.OperationStop:
		return p.planStop(chosen), nil
	case cluster.OperationRemove:
		return p.planServiceRemoval(chosen), nil
	}
	return nil, apierr.Invalid("unknown kind of operation %q: use start, stop, restart or remove", p.request.Kind)
}

// RemovesStack reports whether a request removes a stack with its networks, secrets, configs and revisions.
func RemovesStack(r shoalapi.OperationRequest) bool {
	return r.Kind == cluster.OperationRemove && len(r.Services) == 0 && !r.Removal.OnlyServices
}

// IsBeingRemoved reports whether the removal of a stack has steps left.
func IsBeingRemoved(snap *store.Snapshot, stack string) bool {
	for op := range store.List[*cluster.Operation](snap) {
		if op.Stack == stack && op.IsRemovingStack() {
			return true
		}
	}
	return false
}

// DescribeRemoval returns why a stack for which [IsBeingRemoved] is true refuses other changes.
func DescribeRemoval(stack string) string {
	return "stack " + stack + " is being removed: try again when that is done"
}

// findServices returns the services that the request names, or else all active ones.
func (p *planner) findServices() ([]*cluster.Service, error) {
	if len(p.graph.services) == 0 {
		return nil, errdefs.ErrNotFound.WithMessage(
			fmt.Sprintf("stack %s is not deployed: deploy it, or see 'shoal stack ls'", p.Stack))
	}
	if len(p.request.Services) == 0 {
		return p.dropInactive(p.graph.services), nil
	}

	named := serviceSet{}
	for _, name := range p.request.Services {
		s := p.graph.find(name)
		if s == nil {
			return nil, errdefs.ErrNotFound.WithMessage(fmt.Sprintf("no such service: %s: stack %s has deployed %s",
				name, p.Stack, text.List(p.shortenAll(p.graph.services))))
		}
		named[s.ID] = true
	}
	return p.graph.list(named), nil
}

// isInactive reports whether the caller's profiles leave a service out.
func (p *planner) isInactive(s *cluster.Service) bool {
	return len(p.request.Services) == 0 && slices.Contains(p.request.Inactive, p.shorten(s))
}

// dropInactive returns the services that no profile leaves out. It names those that a start leaves stopped, or that a
// stop leaves running.
func (p *planner) dropInactive(services []*cluster.Service) (active []*cluster.Service) {
	for _, s := range services {
		include := shoalapi.Remedy{Text: "To include it, name it or its profile."}
		switch isStop := p.request.Kind == cluster.OperationStop; {
		case !p.isInactive(s):
			active = append(active, s)
		case isStop && !cluster.IsStopped(&s.Spec):
			p.find(check.InactiveProfile, include, "%s is not stopped: its profile is not active.", p.shorten(s))
		case !isStop && cluster.IsStopped(&s.Spec) && p.findReplicas(&s.Spec, false) > 0:
			p.find(check.InactiveProfile, include, "%s stays stopped: its profile is not active.", p.shorten(s))
		}
	}
	return active
}

// isNamed reports whether the request names a service itself, and not as part of the whole stack.
func (p *planner) isNamed(s *cluster.Service) bool {
	return slices.ContainsFunc(p.request.Services, func(name string) bool { return p.graph.find(name) == s })
}

// keepLasting returns the services without the jobs. A stop leaves out those that are done, and a start or a restart
// the migrations that are done, unless they are named.
func (p *planner) keepLasting(services []*cluster.Service) (lasting []*cluster.Service) {
	progress, migrations := newProgress(p.State), p.graph.findMigrations()
	for _, s := range services {
		staysDone := (p.request.Kind == cluster.OperationStop || migrations[s.ID]) && !p.isNamed(s)
		switch isJob := cluster.IsJob(&s.Spec); {
		case isJob && p.isNamed(s):
			run := shoalapi.Remedy{Action: shoalapi.ActionRunJob, Targets: []string{s.Spec.Name}}
			p.find(check.NamedJob, run, "%s is a job", p.shorten(s))
		case cluster.Scheduled(&s.Spec):
			p.find(check.ScheduledJob, shoalapi.Remedy{}, "%s keeps to its schedule", p.shorten(s))
		case !isJob && (!staysDone || !progress.isDone(s)):
			lasting = append(lasting, s)
		}
	}
	return lasting
}

// planStop scales services to 0, dependents first.
func (p *planner) planStop(chosen []*cluster.Service) [][]cluster.OperationStep {
	services := p.keepLasting(chosen)
	for _, s := range services {
		if s.Spec.Mode.Replicated == nil {
			others := shoalapi.Remedy{Text: "Name the other services, or remove the stack."}
			p.find(check.GlobalService, others, "%s is global, and cannot be stopped", p.shorten(s))
		}
	}
	return p.orderEnd(services, cluster.OperationStop)
}

// orderEnd returns a step for each service, after those of the services that depend on it.
func (p *planner) orderEnd(services []*cluster.Service, action cluster.OperationAction) [][]cluster.OperationStep {
	var stages [][]cluster.OperationStep
	for _, stage := range slices.Backward(p.graph.splitIntoStages(services)) {
		stages = append(stages, newSteps(stage, action))
	}
	return stages
}

// checkKillAfter refuses to promise a task more time than its node gives it.
func (p *planner) checkKillAfter(stages [][]cluster.OperationStep) error {
	if p.request.KillAfter == nil {
		return nil
	}

	for _, s := range listServices(p.Snap, slices.Concat(stages...)) {
		task := cluster.Task{Task: swarm.Task{Spec: s.Spec.TaskTemplate}}
		if grace := task.StopGracePeriod(); *p.request.KillAfter > grace {
			return apierr.Invalid("--timeout %d is longer than the stop_grace_period of %s, which is %s:\n"+
				"raise that in the file and deploy, or leave out --timeout",
				*p.request.KillAfter/time.Second, p.shorten(s), grace)
		}
	}
	return nil
}

func (p *planner) find(code shoalapi.FindingCode, remedy shoalapi.Remedy, format string, args ...any) {
	p.findings = append(p.findings, shoalapi.PlanFinding{Code: code, Text: fmt.Sprintf(format, args...), Remedy: remedy})
}

// shorten returns a service's name in the Compose file.
func (s State) shorten(service *cluster.Service) string {
	return strings.TrimPrefix(service.Spec.Name, s.Stack+"_")
}

func (s State) shortenAll(services []*cluster.Service) (names []string) {
	for _, service := range services {
		names = append(names, s.shorten(service))
	}
	return names
}

func newStep(s *cluster.Service, action cluster.OperationAction) cluster.OperationStep {
	return cluster.OperationStep{
		Action: action,
		Object: cluster.KindService,
		Name:   s.Spec.Name,
		ID:     s.ID,
	}
}

func newSteps(services []*cluster.Service, action cluster.OperationAction) (steps []cluster.OperationStep) {
	for _, s := range services {
		steps = append(steps, newStep(s, action))
	}
	return steps
}

// listServices returns the services of the steps, as far as they exist.
func listServices(snap *store.Snapshot, steps []cluster.OperationStep) (services []*cluster.Service) {
	for _, step := range steps {
		if s, exists := store.Get[*cluster.Service](snap, step.ID); exists {
			services = append(services, s)
		}
	}
	return services
}
