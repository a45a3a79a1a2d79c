package httpapi

import (
	"context"
	"net/http"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// VolumeKeeper knows this node's part in the swarm's volumes.
type VolumeKeeper interface {
	// VolumeProgress returns the progress of moves to this node and, with sizes, measures the volumes at home here.
	// Given IDs, it leaves out all other volumes.
	VolumeProgress(ctx context.Context, sizes bool, ids ...string) []cluster.VolumeProgress
	// FindCheckpoint returns the directory with the files of a checkpoint, or "".
	FindCheckpoint(volumeID, id string) string
}

func (a *api) keeperRoutes() []route {
	with := requireBackend(a.Keeper != nil, "volume replicas")
	return []route{
		get(shoalapi.PathVolumeProgress, with(a.getVolumeProgress)).
			describe("listVolumeProgress", "Returns the progress of each move to this node").
			query(
				boolParam("sizes", "Also measures the volumes whose primary node this is"),
				listParam("id", "Selects volumes"),
			).
			returns([]cluster.VolumeProgress{}).worksOnAnyNode(),
	}
}

func (a *api) getVolumeProgress(c *call) error {
	return c.writeJSON(http.StatusOK, a.Keeper.VolumeProgress(c.Context(), c.queryBool("sizes"), c.query["id"]...))
}
