package httpapi

import (
	"net/http"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func (a *api) configRoutes() []route {
	return []route{
		get("/configs", a.withControl(serveList(a.Control, Control.Configs))).previewable(),
		post("/configs/create", a.withControl(a.createConfig)).onLeader().previewable(),
		get("/configs/{id}", a.withControl(serveResultFor(a.Control, Control.Config))).previewable(),
		del("/configs/{id}", a.withControl(serveActionFor(a.Control, Control.RemoveConfig))).
			onLeader().previewable().noContent(),
		post("/configs/{id}/update", a.withControl(a.updateConfig)).onLeader().previewable(),
		post(shoalapi.PathConfigRotate, a.withControl(a.rotateConfig)).onLeader().previewable().
			describe("rotateConfig", "Stores a new version of a config, and updates the services that use it").
			takes(shoalapi.RotateRequest{}).returns(shoalapi.Rotation{}),
		get(shoalapi.PathConfigVersions, a.withControl(a.listConfigVersions)).previewable().
			describe("listConfigVersions", "Lists a config's versions, the newest first").
			returns([]shoalapi.FileVersion{}),
	}
}

func (a *api) createConfig(c *call) error {
	var spec swarm.ConfigSpec
	if err := c.readJSON(&spec); err != nil {
		return err
	}
	if spec.Templating != nil && !c.versionAtLeast(minTemplatingVersion) {
		return invalidArgument("config templating is not supported on the specified API version: %s", c.version)
	}

	id, err := a.Control.CreateConfig(c.Context(), spec)
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusCreated, swarm.ConfigCreateResponse{ID: id})
}

func (a *api) updateConfig(c *call) error {
	var spec swarm.ConfigSpec
	if err := c.readJSON(&spec); err != nil {
		return err
	}

	version, err := c.objectVersion("config")
	if err != nil {
		return err
	}

	return a.Control.UpdateConfig(c.Context(), c.pathParam, version, spec)
}

func (a *api) rotateConfig(c *call) error {
	var r shoalapi.RotateRequest
	if err := c.readJSON(&r); err != nil {
		return err
	}

	out, err := a.Control.RotateConfig(c.Context(), c.pathParam, r.Data, r.Allow...)
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusOK, out)
}

func (a *api) listConfigVersions(c *call) error {
	all, err := a.Control.ConfigVersions(c.Context(), c.pathParam)
	if err != nil {
		return err
	}
	return c.writeJSONList(elements(all))
}
