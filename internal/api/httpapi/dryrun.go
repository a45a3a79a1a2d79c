package httpapi

import (
	"context"
	"net/http"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// DryRuns previews changes on a copy of the swarm's records. Package dryrun routes requests to a dry run by a header,
// before they reach this package.
type DryRuns interface {
	// Open starts a dry run on a copy of the current records. It returns Unavailable if the node is not a manager or
	// too many dry runs are open, or ResourceExhausted if too many are for the person in ctx. Nobody else finds it.
	Open(ctx context.Context) (id string, err error)
	// OpenOnNode starts a dry run without records, which needs neither a swarm nor a leader.
	OpenOnNode(ctx context.Context) (id string, err error)
	// Changes returns the changes made to the copy, grouped by kind and sorted by name. It returns NotFound for a
	// discarded or expired dry run. Plan does the same with fields that are worded for people.
	Changes(ctx context.Context, id string) ([]shoalapi.DryRunChange, error)
	Plan(ctx context.Context, id string) ([]shoalapi.DryRunChange, error)
	// PlanByFieldNames is Plan with the names of the spec's fields in place of a service's Compose keys.
	PlanByFieldNames(ctx context.Context, id string) ([]shoalapi.DryRunChange, error)
	// End discards a dry run.
	End(ctx context.Context, id string)
}

func (a *api) dryRunRoutes() []route {
	with := requireBackend(a.DryRuns != nil, "dry runs")
	return []route{
		post(shoalapi.PathDryRuns, with(a.openDryRun(DryRuns.Open))).onThisNode().
			describe("openDryRun", "Opens a dry run").
			returns(shoalapi.Created{}),
		post(shoalapi.PathNodeDryRuns, with(a.openDryRun(DryRuns.OpenOnNode))).onThisNode().
			describe("openNodeDryRun",
				"Opens a dry run without cluster state, for `init`, `join`, `leave` and `restore`").
			returns(shoalapi.Created{}).worksOnAnyNode(),
		get(shoalapi.PathDryRun, with(a.listDryRunChanges)).
			describe("listDryRunChanges", "Lists the objects that would change").
			query(boolParam("readable", "Words the fields for people"),
				boolParam("composekeys", "With readable, names the settings of a service by their Compose keys")).
			returns([]shoalapi.DryRunChange{}),
		del(shoalapi.PathDryRun, with(func(c *call) error {
			a.DryRuns.End(c.Context(), c.pathParam)
			return nil
		})).onThisNode().
			describe("discardDryRun", "Discards a dry run").
			returns(struct{}{}),
	}
}

func (a *api) openDryRun(open func(DryRuns, context.Context) (string, error)) handlerFunc {
	return func(c *call) error {
		id, err := open(a.DryRuns, c.Context())
		if err != nil {
			return err
		}
		return c.writeJSON(http.StatusOK, shoalapi.Created{ID: id})
	}
}

func (a *api) listDryRunChanges(c *call) error {
	list := a.DryRuns.Changes
	switch isReadable := c.queryBool("readable"); {
	case isReadable && c.queryBool("composekeys"):
		list = a.DryRuns.Plan
	case isReadable:
		list = a.DryRuns.PlanByFieldNames
	}

	changes, err := list(c.Context(), c.pathParam)
	if err != nil {
		return err
	}
	return c.writeJSONList(elements(changes))
}
