package httpapi

import (
	"net/http"

	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/engine"
)

func (a *api) volumeRoutes() []route {
	with := requireBackend(a.Volumes != nil, "volumes")
	return []route{
		get("/volumes", with(a.listVolumes)),
		post("/volumes/create", with(a.createVolume)).onThisNode(),
		post("/volumes/prune", with(a.pruneVolumes)).onThisNode().noTimeout(),
		get("/volumes/{name*}", with(serveResultFor(a.Volumes, engine.Volumes.InspectVolume))),
		del("/volumes/{name*}", with(a.removeVolume)).onThisNode().noContent(),
	}
}

func (a *api) listVolumes(c *call) error {
	filters, err := c.filters()
	if err != nil {
		return err
	}

	vs, err := a.Volumes.Volumes(c.Context(), filters)
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusOK, volume.ListResponse{Volumes: nonNil(vs), Warnings: []string{}})
}

func (a *api) createVolume(c *call) error {
	var r volume.CreateRequest
	if err := c.readJSON(&r); err != nil {
		return err
	}

	v, err := a.Volumes.CreateVolume(c.Context(), r)
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusCreated, v)
}

func (a *api) removeVolume(c *call) error {
	force, err := c.queryStrictBool("force")
	if err != nil {
		return err
	}
	return a.Volumes.RemoveVolume(c.Context(), c.pathParam, force)
}

func (a *api) pruneVolumes(c *call) error {
	filters, err := c.filters()
	if err != nil {
		return err
	}

	if !c.versionAtLeast(42) { // older versions pruned named volumes too
		if filters == nil {
			filters = map[string][]string{}
		}

		filters["all"] = []string{"true"}
	}

	r, err := a.Volumes.PruneVolumes(c.Context(), filters)
	if err != nil {
		return err
	}

	r.VolumesDeleted = nonNil(r.VolumesDeleted)
	return c.writeJSON(http.StatusOK, r)
}
