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
	// too many dry runs are open.
	Open(ctx context.Context) (id string, err error)
	// Changes returns the changes made to the copy: networks, secrets, configs, services, nodes and the swarm, each
	// sorted by name. It returns NotFound for a discarded or expired dry run.
	Changes(ctx context.Context, id string) ([]shoalapi.DryRunChange, error)
	// End discards a dry run.
	End(id string)
}

func (a *api) dryRunRoutes() []route {
	with := requireBackend(a.DryRuns != nil, "dry runs")
	return []route{
		post(shoalapi.PathDryRuns, with(func(c *call) error {
			id, err := a.DryRuns.Open(c.Context())
			if err != nil {
				return err
			}

			return c.writeJSON(http.StatusOK, shoalapi.Created{ID: id})
		})).onThisNode(),
		get(shoalapi.PathDryRun, with(func(c *call) error {
			changes, err := a.DryRuns.Changes(c.Context(), c.pathParam)
			if err != nil {
				return err
			}

			return c.writeJSONList(elements(changes))
		})),
		del(shoalapi.PathDryRun, with(func(c *call) error {
			a.DryRuns.End(c.pathParam)
			return c.writeJSON(http.StatusOK, struct{}{})
		})).onThisNode(),
	}
}
