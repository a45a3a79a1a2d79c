package source

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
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
	_, err = daemon.DoJSON(ctx, cli, http.MethodGet, path, daemon.MaxLongResponse, &images)
	return images, err
}

// Find returns an image with this Source, of which a node has a copy, or nil. It prefers the one that a service
// runs, given by its reference. fits, if set, may refuse images.
func (all Images) Find(source, deployed string, fits func(*shoalapi.SwarmImage) bool) (found *shoalapi.SwarmImage) {
	for i := range all {
		image := &all[i]
		if !image.HasSource(source) || image.Copies == 0 || fits != nil && !fits(image) {
			continue
		}

		if found == nil || image.ID == cluster.SwarmImageID(deployed) {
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

// Repository returns the repository of a stack's images with this name, such as swarm.alt/shop/web. The fence takes
// swarm.alt/STACK/ for that stack's, so a stack whose name has to be changed, such as Shop, gets a hash too.
func Repository(stack, name string) string {
	owner := pathComponent(stack)
	if owner != stack {
		owner = fmt.Sprintf("%s--%.3x", owner, sha256.Sum256([]byte(stack)))
	}
	return cluster.SwarmImageHost + "/" + owner + "/" + pathComponent(name)
}

var separators = regexp.MustCompile(`[^a-z0-9]+`)

// pathComponent returns the nearest name that a repository's path allows: lower case, with single separators inside.
func pathComponent(name string) string {
	name = separators.ReplaceAllStringFunc(strings.ToLower(name), func(run string) string {
		if run == "." || run == "_" {
			return run
		}
		return "-"
	})
	return cmp.Or(strings.Trim(name, "._-"), "x")
}
