package view

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/api/dryrun"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/monitor/status"
)

// Service returns a service with its tasks and settings.
func (r Reader) Service(ref string) (*wire.Service, error) {
	svc, err := r.FindService(ref)
	if err != nil {
		return nil, err
	}

	out := &wire.Service{
		ServiceRow: r.counted().services[svc.ID].ServiceRow,
		TaskList:   r.listTasks(r.Records.AllTasksOf(svc.ID)),
		UpdatedAt:  svc.UpdatedAt,
		Deploys:    r.deployTimes(svc),
		Can:        r.Allowed(stackOf(svc), serviceActions(svc)...),
		Routed:     r.Records.Edge() != nil && svc.WantsEdge(),
		Trial:      describeTrial(svc),
		Addresses:  r.listPortAddresses(svc),
	}
	out.CPULimit, out.MemoryLimit = limitsOf(&svc.Spec.TaskTemplate)
	out.Problems, _ = r.listProblems(func(s cluster.AlertSubject) bool {
		return s.ID == svc.ID || r.sees(s.Stack) && slices.Contains(r.counted().concerns[svc.Spec.Name], s.ID)
	})
	if u := svc.UpdateStatus; u != nil {
		out.Update = visible.For(r.Person).Message(stackOf(svc), cmp.Or(u.Message, string(u.State)))
	}

	out.Findings = visible.For(r.Person).Findings(stackOf(svc), status.Diagnose(r.Records, svc, r.Now))
	out.Settings = r.listSettings(svc)
	return out, nil
}

func describeTrial(svc *cluster.Service) *wire.Trial {
	if !svc.InCanaryPhase() {
		return nil
	}

	return &wire.Trial{
		StartedAt: svc.Canary.StartedAt,
		Tasks:     svc.Canary.Tasks,
		Share:     svc.Canary.Share,
		Image:     imageOf(&svc.Spec.TaskTemplate),
	}
}

// serviceActions returns the actions that make sense for a service.
func serviceActions(svc *cluster.Service) []string {
	actions := []string{"image", "shell"}
	if stackOf(svc) != "" {
		actions = append(actions, "start", "stop", "remove")
	}
	if svc.JobStatus != nil {
		return append(actions, "run")
	}

	if svc.Spec.Mode.Replicated != nil {
		actions = append(actions, "scale")
	}
	if svc.PreviousSpec != nil || svc.HookWait != nil {
		actions = append(actions, "rollback")
	}
	if svc.InCanaryPhase() {
		actions = append(actions, "promote")
	}
	return append(actions, "restart")
}

func limitsOf(spec *swarm.TaskSpec) (cores float64, bytes int64) {
	if spec.Resources == nil || spec.Resources.Limits == nil {
		return 0, 0
	}
	return float64(spec.Resources.Limits.NanoCPUs) / 1e9, spec.Resources.Limits.MemoryBytes
}

// deployTimes returns when each version of the spec got its first task, as far back as tasks are kept.
func (r Reader) deployTimes(svc *cluster.Service) []time.Time {
	first := map[uint64]time.Time{}
	for t := range r.Records.TasksByService(svc.ID) {
		if at, ok := first[t.SpecVersion]; t.Attempt == 0 && t.SpecVersion != 0 && (!ok || t.CreatedAt.Before(at)) {
			first[t.SpecVersion] = t.CreatedAt
		}
	}
	return slices.SortedFunc(maps.Values(first), time.Time.Compare)
}

func (r Reader) listSettings(svc *cluster.Service) (settings []wire.Setting) {
	for _, f := range dryrun.ListSettings(visible.For(r.Person).Spec(stackOf(svc), svc.Spec), r.Records) {
		settings = append(settings, wire.Setting{Path: f.Path, Value: f.To})
	}
	return settings
}

// Explain returns the scheduler's view of a service.
func (r Reader) Explain(ref string) (*cluster.Explanation, error) {
	svc, err := r.FindService(ref)
	if err != nil {
		return nil, err
	}

	e := placement.Explain(r.Records, svc, r.Now)
	e.Image = rollout.ExplainImageUpdates(r.Records, svc, r.Now)
	return new(visible.For(r.Person).Explanation(stackOf(svc), e)), nil
}

// Node returns a node with its tasks.
func (r Reader) Node(ref string) (*wire.Node, error) {
	n, err := r.FindNode(ref)
	if err != nil {
		return nil, err
	}

	actions := []string{"label"}
	if n.Spec.Availability != swarm.NodeAvailabilityDrain {
		actions = append(actions, "drain")
	}
	if n.Spec.Availability != swarm.NodeAvailabilityActive {
		actions = append(actions, "activate")
	}

	out := &wire.Node{
		NodeRow:  *r.counted().nodes[n.ID],
		TaskList: r.listTasks(r.Records.TasksByNode(n.ID)),
		Platform: n.Description.Platform.OS + "/" + n.Description.Platform.Architecture,
		Labels:   n.Spec.Labels,
		Can:      r.Allowed("", actions...),
	}
	out.CertifiedUntil = r.nodeLimits(n.ID).NotAfter
	out.Problems, _ = r.listProblems(func(s cluster.AlertSubject) bool { return s.ID == n.ID })
	return out, nil
}

// Join returns the commands that add a node.
func (r Reader) Join() (*wire.Join, error) {
	if err := r.Person.Check(roles.Administer, ""); err != nil {
		return nil, err
	}

	leader, ok := store.Get[*cluster.Node](r.Records, r.Leader)
	if !ok || leader.ManagerStatus == nil {
		return nil, errdefs.ErrUnavailable.WithMessage(control.NoLeader)
	}

	command := func(token string) string {
		return "shoal swarm join --token " + token + " " + leader.ManagerStatus.Addr
	}
	tokens := r.Records.Swarm().JoinTokens
	return &wire.Join{Worker: command(tokens.Worker), Manager: command(tokens.Manager)}, nil
}
