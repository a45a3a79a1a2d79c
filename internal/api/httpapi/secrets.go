package httpapi

import (
	"net/http"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func (a *api) secretRoutes() []route {
	return []route{
		get("/secrets", a.withControl(serveList(a.Control, Control.Secrets))).previewable(),
		post("/secrets/create", a.withControl(a.createSecret)).onLeader().previewable(),
		get("/secrets/{id}", a.withControl(serveResultFor(a.Control, Control.Secret))).previewable(),
		del("/secrets/{id}", a.withControl(a.removeSecret)).onLeader().previewable().noContent(),
		post("/secrets/{id}/update", a.withControl(a.updateSecret)).onLeader().previewable(),
		post(shoalapi.PathSecretRotate, a.withControl(a.rotateSecret)).onLeader().previewable().
			describe("rotateSecret", "Stores a new version of a secret, and updates the services that use it").
			takes(shoalapi.RotateRequest{}).returns(shoalapi.Rotation{}),
		get(shoalapi.PathSecretVersions, a.withControl(a.listSecretVersions)).previewable().
			describe("listSecretVersions", "Lists a secret's versions, the newest first").
			returns([]shoalapi.FileVersion{}),
	}
}

// minTemplatingVersion is the minor API version that added templating to secrets and configs.
const minTemplatingVersion = 37

func (a *api) createSecret(c *call) error {
	var spec swarm.SecretSpec
	if err := c.readJSON(&spec); err != nil {
		return err
	}
	if spec.Templating != nil && !c.versionAtLeast(minTemplatingVersion) {
		return invalidArgument("secret templating is not supported on the specified API version: %s", c.version)
	}

	id, err := a.Control.CreateSecret(c.Context(), spec)
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusCreated, swarm.SecretCreateResponse{ID: id})
}

func (a *api) removeSecret(c *call) error {
	return a.Control.RemoveSecret(c.Context(), c.pathParam)
}

func (a *api) updateSecret(c *call) error {
	var spec swarm.SecretSpec
	if err := c.readJSON(&spec); err != nil {
		return err
	}

	version, err := c.objectVersion("secret")
	if err != nil {
		return err
	}

	if shoalapi.IsOwnClient(c.UserAgent()) {
		return a.Control.UpdateSecret(c.Context(), c.pathParam, version, spec)
	}
	return a.Control.UpdateSecretAsDocker(c.Context(), c.pathParam, version, spec)
}

func (a *api) rotateSecret(c *call) error {
	var r shoalapi.RotateRequest
	if err := c.readJSON(&r); err != nil {
		return err
	}

	out, err := a.Control.RotateSecret(c.Context(), c.pathParam, r.Data)
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusOK, out)
}

func (a *api) listSecretVersions(c *call) error {
	all, err := a.Control.SecretVersions(c.Context(), c.pathParam)
	if err != nil {
		return err
	}
	return c.writeJSONList(elements(all))
}
