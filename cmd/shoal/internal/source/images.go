package source

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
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
	// maxResponseSize limits a list of images, in bytes.
	maxResponseSize = 64 << 20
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
	_, err = daemon.DoJSON(ctx, cli, http.MethodGet, path, maxResponseSize, &images)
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

	body, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}

	resp, err := daemon.Do(ctx, cli, http.MethodPost, shoalapi.PathImages, "application/json", bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	var image shoalapi.SwarmImage
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxResponseSize)).Decode(&image); err != nil {
		return nil, fmt.Errorf("reading the daemon's response: %w", err)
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
