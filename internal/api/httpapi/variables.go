package httpapi

import (
	"context"
	"net/http"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Variables keeps the stored variables of stacks. Errors are as for [Control].
type Variables interface {
	Variables(ctx context.Context, stack string, forPreviews, withValues bool) (*shoalapi.Variables, error)
	VariableSets(ctx context.Context) ([]shoalapi.VariableSetSummary, error)
	ChangeVariables(
		ctx context.Context, stack string, forPreviews bool, change cluster.VariableChange,
	) (*shoalapi.Variables, error)
	RemoveVariables(ctx context.Context, stack string, forPreviews bool) error
}

func (a *api) variableRoutes() []route {
	with := requireBackend(a.Stacks != nil, "stacks")
	previews := boolParam("previews", "Selects the variables for the stack's previews")
	return []route{
		get(shoalapi.PathVariableSets, with(serveResult(a.Stacks, Stacks.VariableSets))).
			describe("listVariableSets", "Lists the stacks for which the swarm stores variables, also removed ones").
			returns([]shoalapi.VariableSetSummary{}),
		get(shoalapi.PathStackVariables, with(a.listVariables)).previewable().
			describe("listVariables", "Returns a stack's stored variables, with who changed each and when").
			query(previews, boolParam("values", "Includes the values, which requires the operator role")).
			returns(shoalapi.Variables{}),
		post(shoalapi.PathStackVariables, with(a.forThisRelease(a.changeVariables))).onLeader().previewable().
			describe("changeVariables", "Sets, generates or removes stored variables. The next deploy uses them").
			query(previews).takes(cluster.VariableChange{}).returns(shoalapi.Variables{}),
		del(shoalapi.PathStackVariables, with(a.removeVariables)).onLeader().previewable().
			describe("removeVariables", "Deletes all variables and generated secrets of a removed stack").
			query(previews).returns(struct{}{}),
	}
}

func (a *api) listVariables(c *call) error {
	variables, err := a.Stacks.Variables(c.Context(), c.pathParam, c.queryBool("previews"), c.queryBool("values"))
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, variables)
}

func (a *api) changeVariables(c *call) error {
	var change cluster.VariableChange
	if err := c.readJSON(&change); err != nil {
		return err
	}

	variables, err := a.Stacks.ChangeVariables(c.Context(), c.pathParam, c.queryBool("previews"), change)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, variables)
}

func (a *api) removeVariables(c *call) error {
	return a.Stacks.RemoveVariables(c.Context(), c.pathParam, c.queryBool("previews"))
}
