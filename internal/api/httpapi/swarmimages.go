package httpapi

import (
	"context"
	"net/http"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// SwarmImages manages the images that the swarm keeps. Errors are as for [Control].
type SwarmImages interface {
	// SwarmImages lists them all or, unless stack is "", those made for it.
	SwarmImages(ctx context.Context, stack string) ([]shoalapi.SwarmImage, error)
	// AddImage returns NotFound if a node lacks its part.
	AddImage(ctx context.Context, req shoalapi.AddImage) (*shoalapi.SwarmImage, error)
}

func (a *api) swarmImageRoutes() []route {
	with := requireBackend(a.SwarmImages != nil, "the swarm's images")
	return []route{
		get(shoalapi.PathImages, with(a.listSwarmImages)).previewable(),
		post(shoalapi.PathImages, with(a.addSwarmImage)).onLeader().previewable(),
	}
}

func (a *api) listSwarmImages(c *call) error {
	images, err := a.SwarmImages.SwarmImages(c.Context(), c.query.Get("stack"))
	if err != nil {
		return err
	}
	return c.writeJSONList(elements(images))
}

func (a *api) addSwarmImage(c *call) error {
	var req shoalapi.AddImage
	if err := c.readJSON(&req); err != nil {
		return err
	}

	image, err := a.SwarmImages.AddImage(c.Context(), req)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, image)
}
