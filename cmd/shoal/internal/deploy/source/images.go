package source

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const (
	// requestTimeout limits a request about images. It is longer than the manager's own limit.
	requestTimeout = 3 * time.Minute
)

// Images is a list of the swarm's images, the newest first.
type Images []shoalapi.SwarmImage

// ListImages returns the images that were made for a stack.
func ListImages(ctx context.Context, cli command.Cli, stack string) (images Images, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	path := shoalapi.PathImages + "?stack=" + url.QueryEscape(stack)
	_, err = daemon.GetJSON(ctx, cli, path, &images)
	return images, err
}

// Find returns an image of the stack with this Source, of which a node has a copy, or nil. It prefers the one that a
// service runs, given by its reference. fits, if set, may refuse images.
//
// An admin trusts the Source that an operator has stated only if the service runs that image already. Otherwise an
// operator could choose what goes into a service that is free of the operator restrictions.
func (all Images) Find(stack, source, deployed string, fits func(*shoalapi.SwarmImage) bool) *shoalapi.SwarmImage {
	var found *shoalapi.SwarmImage
	for i := range all {
		image := &all[i]
		isDeployed := image.ID == cluster.SwarmImageID(deployed)
		hasSource := image.HasSource(source) || isDeployed && image.HasSource(cluster.ClaimedSource(stack, source))
		if !hasSource || image.Copies == 0 || fits != nil && !fits(image) {
			continue
		}

		if found == nil || isDeployed {
			found = image
		}
	}

	return found
}

// AddImage makes an image that nodes have just built or loaded the swarm's.
func AddImage(ctx context.Context, cli command.Cli, request shoalapi.AddImage) (*shoalapi.SwarmImage, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	var image shoalapi.SwarmImage
	if err := daemon.SendJSON(ctx, cli, http.MethodPost, shoalapi.PathImages, request, &image); err != nil {
		return nil, err
	}

	return &image, nil
}
