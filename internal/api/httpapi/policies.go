package httpapi

import (
	"context"
	"net/http"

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
		get(shoalapi.PathPolicies, with(a.listPolicies)).previewable(),
		post(shoalapi.PathPolicies, with(a.putPolicy)).onLeader().previewable(),
		del(shoalapi.PathPolicies, with(a.removePolicy)).onLeader().previewable(),
	}
}

func (a *api) listPolicies(c *call) error {
	all, err := a.Policies.Policies(c.Context())
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, all)
}

func (a *api) putPolicy(c *call) error {
	var req shoalapi.PolicyRequest
	if err := c.readJSON(&req); err != nil {
		return err
	}

	if err := a.Policies.PutPolicy(c.Context(), req); err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, struct{}{})
}

func (a *api) removePolicy(c *call) error {
	if err := a.Policies.RemovePolicy(c.Context(), c.query.Get("stacks")); err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, struct{}{})
}
