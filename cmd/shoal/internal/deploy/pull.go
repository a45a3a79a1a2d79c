package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/build"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
)

// tagLookupTimeout limits the question for one tag's digest.
const tagLookupTimeout = time.Minute

// Pull looks up the digests of the services' tags, and records the new ones for the next deploy from this folder. It
// changes nothing in the swarm. After a failed lookup it records nothing, unless it ignores failures.
func (d *Deployment) Pull(ctx context.Context, ignoresFailures bool) error {
	if err := runSteps(ctx, d.findFiles, d.recognizePreview, d.readFiles, d.readPending, d.selectServices); err != nil {
		return err
	}
	if len(d.current) == 0 && !slices.ContainsFunc(d.stack.Builds(), (*compose.Build).NamesRegistryImage) {
		d.progress.Printf("Nothing to pull yet: at 'shoal compose up', each node pulls what it runs.")
		return nil
	}

	var errs []error
	for _, spec := range d.stack.Services {
		outcome, err := d.pullService(ctx, &spec)
		switch {
		case err == nil:
			d.progress.Printf("%s", progress.Wrap(strings.TrimPrefix(spec.Name, d.stack.Name+"_")+": "+outcome, "  "))
		case ignoresFailures && ctx.Err() == nil:
			d.progress.Warnf("%v", err)
		default:
			errs = append(errs, err)
		}
	}

	if len(errs) > 0 {
		return fmt.Errorf("%w\nTo update the other images, add --ignore-pull-failures", errors.Join(errs...))
	}
	return d.writePending()
}

// pullService looks up one service's tag, and describes the outcome.
func (d *Deployment) pullService(ctx context.Context, spec *swarm.ServiceSpec) (string, error) {
	image := cluster.ImageOf(spec)
	tag, writtenDigest := cluster.SplitDigest(image)
	i := slices.IndexFunc(d.stack.Builds(), func(b *compose.Build) bool {
		return !b.IsIgnored && slices.Contains(build.Users(d.stack, b), strings.TrimPrefix(spec.Name, d.stack.Name+"_"))
	})

	switch {
	case i >= 0:
		return d.pullBuildable(ctx, spec.Name, d.stack.Builds()[i])
	case tag == "" || writtenDigest != "":
		return "skipped, because the file pins its digest", nil
	case cluster.IsSwarmImage(image) || cluster.IsSwarmImage(d.deployedImage(spec.Name)):
		return "skipped, because its image is stored in the swarm", nil
	case len(d.current) == 0:
		return "each node pulls " + tag + " at the first 'up'", nil
	}

	found, err := d.lookUpImage(ctx, image)
	if err != nil {
		return "", fmt.Errorf("service %s: %w", spec.Name, err)
	}

	d.setPending(spec.Name, found, image)
	return d.describePulled(spec.Name, found), nil
}

// pullBuildable is pullService for a service, given by its full name, that runs the image of a build section.
func (d *Deployment) pullBuildable(ctx context.Context, service string, b *compose.Build) (string, error) {
	if !d.opts.PullsBuildable || !d.isComposeMode() || !b.NamesRegistryImage() || b.ForbidsPull() {
		return "skipped, because it is built", nil
	}

	found, err := d.lookUpImage(ctx, b.Image)
	switch {
	case err == nil:
		d.setPulledInsteadOfBuilt(service, found, b.Image, build.HashContext(ctx, d.stack, b))
		return d.describePulled(service, found), nil
	case ctx.Err() != nil, d.findRememberedContext(b) != "":
		return "", fmt.Errorf("service %s: %w", service, err)
	}
	return fmt.Sprintf("is built from its context: %v", err), nil // for Compose, that is no failure either
}

func (d *Deployment) describePulled(service, image string) string {
	tag, digest := cluster.SplitDigest(image)
	if d.deployedImage(service) == image {
		return tag + " is up to date"
	}
	return fmt.Sprintf("the next 'up' deploys %s@%s", tag, cluster.ShortDigest(digest))
}

// lookUpImage returns an image with the digest that its registry has for it.
func (d *Deployment) lookUpImage(ctx context.Context, image string) (string, error) {
	login, err := d.findLogin(image)
	if err != nil {
		return "", err
	}

	ctx, cancel := context.WithTimeout(ctx, tagLookupTimeout)
	defer cancel()

	options := client.DistributionInspectOptions{EncodedRegistryAuth: login}
	found, err := d.cli.Cli.Client().DistributionInspect(ctx, image, options)
	if err != nil {
		return "", fmt.Errorf("cannot look up %s: %w", image, daemon.WithoutPreamble(err))
	}

	tag, writtenDigest := cluster.SplitDigest(image)
	if writtenDigest != "" {
		return image, nil
	}
	return tag + "@" + found.Descriptor.Digest.String(), nil
}
