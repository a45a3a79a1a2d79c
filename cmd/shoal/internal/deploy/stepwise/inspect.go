package stepwise

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/canary"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/monitor/status"
)

// Inspect returns a stack's history. The latest revision counts as live unless a service has failed, or keeps its
// earlier template.
func Inspect(ctx context.Context, cli command.Cli, name string) (stack shoalapi.Stack, err error) {
	all, err := deployed.Revisions(ctx, cli.Client(), name)
	if len(all) == 0 {
		return stack, err
	}

	services, err := deployed.Services(ctx, cli.Client(), name)
	if err != nil {
		return stack, err
	}

	states, err := Judge(ctx, cli, slices.Collect(maps.Values(services)), nil, time.Time{}, status.Patience{})
	if err != nil {
		return stack, err
	}

	hasFailed := slices.ContainsFunc(states, func(s shoalapi.StackService) bool {
		return s.State == string(status.Failed) || s.Steps.Held || s.Canary != nil && s.Canary.Promotion == ""
	})

	stack.Revisions = make([]shoalapi.StackRevision, len(all))
	for i, c := range slices.Backward(all) {
		r, err := cluster.ParseRevision(&c.Spec)
		if err != nil {
			return stack, err
		}

		outcome := cluster.Outcome{Number: cluster.RevisionNumber(&c.Spec), ID: c.ID, WasLive: !hasFailed}
		if outcome.WasLive && i < len(all)-1 {
			stack.RollbackTarget = max(stack.RollbackTarget, outcome.Number)
		}

		stack.Revisions[i] = shoalapi.StackRevision{
			Outcome:   outcome,
			CreatedAt: c.CreatedAt,
			Services:  len(r.Services),
			Files:     len(r.Files),
			Commit:    r.Commit,
		}
		hasFailed = r.FollowsFailure
	}
	return stack, nil
}

// Judge returns the states of a stack's services, in their order. tasks comes from [deployed.Tasks].
func Judge(
	ctx context.Context,
	cli command.Cli,
	services []swarm.Service,
	tasks map[string][]swarm.Task,
	now time.Time,
	patience status.Patience,
) (states []shoalapi.StackService, err error) {
	seen := make([]status.Service, len(services))
	for i, s := range services {
		seen[i] = status.FromAPI(s, tasks[s.ID])
	}

	for i, verdict := range status.JudgeAll(seen, now, patience) {
		s := &services[i]
		state := shoalapi.StackService{Name: s.Spec.Name, ID: s.ID}
		state.State, state.Reason = string(verdict.State), verdict.Reason
		state.Steps, err = fetchSteps(ctx, cli, s)
		if err == nil && cluster.WantsCanaries(&s.Spec) {
			state.Canary, err = canary.Fetch(ctx, cli, s.ID)
		}
		if err != nil {
			return nil, err
		}

		states = append(states, state)
	}
	return states, nil
}

// fetchSteps returns what holds a service. It asks only about one that can have been held.
func fetchSteps(ctx context.Context, cli command.Cli, s *swarm.Service) (steps shoalapi.Steps, err error) {
	hasSteps := len(cluster.HooksOf(&s.Spec.TaskTemplate, cluster.LabelPreStart)) > 0
	mayWait := len(dependenciesOf(s.Spec)) > 0 && s.UpdateStatus != nil
	if !hasSteps && !mayWait && !wasRolledBack(s) {
		return steps, nil
	}

	path := shoalapi.PathServiceSteps.For(s.ID)
	_, err = daemon.DoJSON(ctx, cli, http.MethodGet, path, daemon.MaxLongResponse, &steps)
	if errdefs.IsNotFound(err) || errdefs.IsNotImplemented(err) { // an older daemon holds nothing
		return steps, nil
	}

	steps.Held = steps.Held && s.UpdateStatus != nil // a service without replicas runs its steps when it gets some
	return steps, err
}

func wasRolledBack(s *swarm.Service) bool {
	return status.HasUpdateState(s, swarm.UpdateStateRollbackStarted, swarm.UpdateStateRollbackCompleted)
}

// FindOutcome returns what has become of a revision whose services are in these states. It is zero if the stack was
// removed.
func FindOutcome(
	ctx context.Context,
	cli command.Cli,
	stack string,
	sent shoalapi.Submitted,
	services []shoalapi.StackService,
) (cluster.Outcome, error) {
	o := cluster.Outcome{Number: sent.Number, ID: sent.ID, State: cluster.RevisionLive}
	var failures []string
	for _, s := range services {
		if s.State == string(status.Failed) {
			failures = append(failures, "service "+s.Name+": "+s.Reason)
		}
		if s.State != string(status.Up) {
			o.State = cluster.RevisionRolling
		}
	}

	if len(failures) > 0 {
		slices.Sort(failures)
		o.State, o.Reason = cluster.RevisionFailed, strings.Join(failures, "\n")
	}
	if !o.State.HasEnded() {
		return o, nil
	}

	all, err := deployed.Revisions(ctx, cli.Client(), stack)
	if len(all) == 0 {
		return cluster.Outcome{}, err
	}

	last := all[len(all)-1]
	if last.ID != sent.ID {
		o.State = cluster.RevisionSuperseded
		o.Reason = fmt.Sprint("superseded by revision ", cluster.RevisionNumber(&last.Spec))
		return o, nil
	}

	r, err := cluster.ParseRevision(&last.Spec)
	switch {
	case len(services) < len(r.Services): // `stack rm` takes the revisions last
		return cluster.Outcome{}, nil
	case err != nil, o.State != cluster.RevisionLive:
		return o, err
	}

	// Another deploy changes the services before it saves its revision.
	specs, err := (&sender{cli: cli, stack: stack}).readSpecs(ctx)
	if err == nil && !equalSpecs(onlyTemplates(specs), onlyTemplates(r.Services)) {
		o.State, o.Reason = cluster.RevisionSuperseded, "its services were changed meanwhile"
	}
	return o, err
}

func onlyTemplates(specs map[string]swarm.ServiceSpec) map[string]swarm.ServiceSpec {
	templates := map[string]swarm.ServiceSpec{}
	for name, spec := range specs {
		templates[name] = swarm.ServiceSpec{TaskTemplate: spec.TaskTemplate}
	}
	return templates
}
