package httpapi

import (
	"context"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Policies manages what patterns of stacks may use. Errors are as for [Control].
type Policies interface {
	Policies(ctx context.Context) ([]shoalapi.Policy, error)
	PutPolicy(ctx context.Context, req shoalapi.PolicyRequest) error
	RemovePolicy(ctx context.Context, stacks string) error
}

func (a *api) policyRoutes() []route {
	with := requireBackend(a.Policies != nil, "policies")
	return []route{
		get(shoalapi.PathPolicies, with(serveResult(a.Policies, Policies.Policies))).previewable().
			describe("listPolicies", "Lists the [policies](../guides/policies.md), with their current usage").
			returns([]shoalapi.Policy{}),
		post(shoalapi.PathPolicies, with(serveChange(a.Policies, Policies.PutPolicy))).onLeader().previewable().
			describe("setPolicy", "Adds or replaces a policy").
			takes(shoalapi.PolicyRequest{}).returns(struct{}{}),
		del(shoalapi.PathPolicies, with(a.removePolicy)).onLeader().previewable().
			describe("removePolicy", "Removes a policy").
			query(textParam("stacks", "The policy's pattern of stack names").required()).
			returns(struct{}{}),
	}
}

func (a *api) removePolicy(c *call) error {
	return a.Policies.RemovePolicy(c.Context(), c.query.Get("stacks"))
}
