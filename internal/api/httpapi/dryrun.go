package httpapi

import (
	"context"
	"net/http"
)

// DryRuns previews changes on a copy of the swarm's records. Package dryrun routes requests to a dry run by a header,
// before they reach this package.
type DryRuns interface {
	// Open starts a dry run on a copy of the current records. It returns Unavailable if the node is not a manager or
	// too many dry runs are open.
	Open(ctx context.Context) (id string, err error)
	// Changes returns the changes made to the copy: networks, secrets, configs, services, nodes and the swarm, each
	// sorted by name. It returns NotFound for a discarded or expired dry run.
	Changes(ctx context.Context, id string) ([]DryRunChange, error)
	// End discards a dry run.
	End(id string)
}

// DryRunChange describes an object that would be created, updated or removed.
type DryRunChange struct {
	Kind   string // network, secret, config, service, volume, node or swarm
	Action string // create, update, remove or, for a volume, move
	ID     string
	Name   string
	// Fields holds the spec fields that differ, by JSON path: all of them for a created object, and none for a
	// removed one. It never includes a secret's payload.
	Fields []DryRunField `json:",omitempty"`
	// Tasks is set only for services.
	Tasks *DryRunTasks `json:",omitempty"`
}

// DryRunField is a changed spec field. An empty From or To means that the field is unset.
type DryRunField struct {
	Path string
	From string
	To   string
}

// DryRunTasks counts the effects on a service's tasks. Started is computed only for replicated services.
type DryRunTasks struct {
	Replaced int // running tasks that would be out of date
	Started  int
	Stopped  int
	Runs     bool `json:",omitempty"` // a job would run, even if its spec is unchanged
}

func (a *api) dryRunRoutes() []route {
	with := requireBackend(a.DryRuns != nil, "dry runs")
	return []route{
		post("/shoal/v1/dryruns", with(func(c *call) error {
			id, err := a.DryRuns.Open(c.Context())
			if err != nil {
				return err
			}

			return c.writeJSON(http.StatusOK, struct{ ID string }{id})
		})),
		get("/shoal/v1/dryruns/{id}", with(func(c *call) error {
			changes, err := a.DryRuns.Changes(c.Context(), c.pathParam)
			if err != nil {
				return err
			}

			return c.writeJSONList(elements(changes))
		})),
		del("/shoal/v1/dryruns/{id}", with(func(c *call) error {
			a.DryRuns.End(c.pathParam)
			return c.writeJSON(http.StatusOK, struct{}{})
		})),
	}
}
