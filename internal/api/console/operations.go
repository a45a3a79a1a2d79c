package console

import (
	"context"
	"net/http"
	"net/url"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// operationVerbs begin the message of an operation that the leader has taken on.
var operationVerbs = map[cluster.OperationAction]string{
	cluster.OperationStart:   "Starting",
	cluster.OperationStop:    "Stopping",
	cluster.OperationRestart: "Restarting",
	cluster.OperationRemove:  "Removing",
}

// findStackService is [findService] for an operation, which only a stack's service can have.
func findStackService(r view.Reader, in *wire.Input) (target, error) {
	t, err := findService(r, in)
	if err == nil && t.stack == "" {
		return t, invalidArgument("service %s belongs to no stack: scale it instead", t.name)
	}
	return t, err
}

// operate returns the action that asks the leader for an operation on a stack, or on one of its services. The
// operation begins only if the user has confirmed this very plan.
func operate(kind cluster.OperationAction) func(context.Context, *call) (string, error) {
	return func(ctx context.Context, c *call) (string, error) {
		path := shoalapi.PathStackOperations.For(c.target.stack)
		request := shoalapi.OperationRequest{Kind: kind, Allow: c.input.Allow, OnlyPlans: true}
		if c.target.isService {
			request.Services = []string{c.target.name}
		}

		// The stack's stored Compose files say what is external and what has a profile, and only the client reads such
		// files. A stop is for all services, as is that of Compose without a file.
		if kind != cluster.OperationStop && !c.target.isService && c.base.LatestRevision(c.target.stack) > 0 {
			if err := c.editStack(ctx, shoalapi.StackEdit{OnlyReads: true}); err != nil {
				return "", err
			}
			request.Removal, request.Inactive = c.stored.Removal, c.stored.Inactive
		}

		var plan shoalapi.OperationPlan
		if err := c.api.do(ctx, http.MethodPost, path, request, &plan); err != nil {
			return "", err
		}

		preview, err := describeOperation(&plan)
		c.plan = preview
		switch {
		case err != nil, c.isDryRun:
			return "", err
		case c.input.Basis == "":
			return "", errNoBasis()
		case preview.Basis != c.input.Basis:
			return "", c.refuseOutdated(preview)
		}
		if err := checkAccepted(plan.Findings); err != nil {
			return "", err
		}

		request.OnlyPlans = false
		return operationVerbs[kind] + " " + c.target.name, c.api.do(ctx, http.MethodPost, path, request, nil)
	}
}

// describeOperation returns the preview of a plan. Its basis leaves out the severities, which the user's consent
// changes.
func describeOperation(plan *shoalapi.OperationPlan) (p *wire.Preview, err error) {
	p = &wire.Preview{Changes: []wire.Change{}, Stages: plan.Stages, Findings: plan.Findings}
	if plan.Progress.Failure != "" { // such as a network that another stack still uses
		p.Warnings = []string{plan.Progress.Failure}
	}

	for i, stage := range plan.Stages {
		for _, step := range stage {
			if step.Action != cluster.OperationAwait && step.Action != cluster.OperationKeep {
				p.Changes = append(p.Changes, describeStep(step, plan.Stages[:i]))
			}
		}
	}

	basis := []any{plan.Stages}
	for _, f := range plan.Findings {
		basis = append(basis, f.Text)
	}
	p.Basis, err = hashJSON(basis)
	return p, err
}

// describeStep returns the change that a step makes after the stages before it.
func describeStep(step cluster.OperationStep, before [][]cluster.OperationStep) wire.Change {
	change := wire.Change{Kind: string(step.Object), Action: string(step.Action), Name: step.Name}
	if step.Object == cluster.KindFollow {
		change.Kind = "Git deployment"
	}
	if step.Replicas > 0 {
		change.Effect = text.Count(int(step.Replicas), "task") + " started"
	}

	if len(before) > 0 && step.Object == cluster.KindService {
		var names []string
		for _, earlier := range before[len(before)-1] {
			names = append(names, earlier.Name)
		}
		change.Notes = []string{"After " + text.ListSome(names, maxListedNames)}
	}
	return change
}

// The actions below delete what the removal of a stack has kept.

func removeSecret(ctx context.Context, c *call) (string, error) {
	return "Deleted secret " + c.target.name, c.api.do(ctx, http.MethodDelete, "/secrets/"+c.target.id, nil, nil)
}

func removeVariables(ctx context.Context, c *call) (string, error) {
	err := c.api.do(ctx, http.MethodDelete, shoalapi.PathStackVariables.For(c.target.name), nil, nil)
	return "Deleted the variables of " + c.target.name, err
}

func endRestriction(ctx context.Context, c *call) (string, error) {
	if c.input.Restriction == "" {
		return "", invalidArgument("name a restriction of stack %s", c.target.name)
	}

	path := shoalapi.PathStackRestrictions.For(c.target.name) + "?name=" + url.QueryEscape(c.input.Restriction)
	return "Ended restriction " + c.input.Restriction, c.api.do(ctx, http.MethodDelete, path, nil, nil)
}
