package deploy

import (
	"context"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/cluster"
)

// digestCheckTimeout bounds the questions about all kept digests, so that a silent registry costs a deploy little.
const digestCheckTimeout = 2 * time.Second

// warnOfDeletedDigests names the services that keep a digest which their registry has deleted, as some registries do
// after the tag has moved. Such a service runs on, but cannot start on a node that lacks the image.
func (m images) warnOfDeletedDigests(ctx context.Context) {
	if m.opts.Resolve != ResolveChanged || m.opts.onlyCompares || m.opts.IsForCommand || m.opts.preview().ID != "" {
		return
	}

	var pinned []string                // the services, in the order of the stack
	credentials := map[string]string{} // by image
	for _, written := range m.stack.Services {
		spec := cluster.CloneSpec(&written)
		_, isKept := m.chooseImage(spec, true)
		image := cluster.ImageOf(spec)
		tag, digest := cluster.SplitDigest(image)
		isKept = isKept && m.chooseResolve(spec) == ResolveChanged
		if isKept && tag != "" && digest != "" && !cluster.IsSwarmImage(image) && !cluster.HasWrittenDigest(spec) {
			pinned = append(pinned, spec.Name)
			credentials[image], _ = m.findCredentials(image) // the submission reports that error
		}
	}

	isDeleted := findDeletedDigests(ctx, m.cli.Cli.Client(), credentials)
	for _, service := range pinned {
		image := m.before.Image(service)
		if !isDeleted[image] {
			continue
		}

		tag, digest := cluster.SplitDigest(image)
		m.out.Warnf("%s keeps %s@%s, which the registry no longer has, so it cannot start on another node "+
			"or after a restore: to take the tag's current image, deploy with --pull",
			service, tag, cluster.ShortDigest(digest))
	}
}

// findDeletedDigests asks the registries about the images in logins. An image without an answer counts as present.
func findDeletedDigests(ctx context.Context, api client.APIClient, credentials map[string]string) map[string]bool {
	ctx, cancel := context.WithTimeout(ctx, digestCheckTimeout)
	defer cancel()

	var mu sync.Mutex
	var asking sync.WaitGroup
	isDeleted := map[string]bool{}
	for image, login := range credentials {
		asking.Go(func() {
			_, err := api.DistributionInspect(ctx, image, client.DistributionInspectOptions{EncodedRegistryAuth: login})

			mu.Lock()
			defer mu.Unlock()
			isDeleted[image] = errdefs.IsNotFound(err) // refused credentials have another status
		})
	}

	asking.Wait()
	return isDeleted
}
