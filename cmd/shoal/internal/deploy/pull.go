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
	if len(d.current) == 0 {
		d.progress.Printf("Nothing to pull yet: at 'shoal compose up', each node pulls what it runs.")
		return nil
	}

	var errs []error
	for _, spec := range d.stack.Services {
		outcome, err := d.pullService(ctx, &spec)
		switch {
		case err == nil:
			d.progress.Printf("%s: %s", strings.TrimPrefix(spec.Name, d.stack.Name+"_"), outcome)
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
	isBuilt := slices.ContainsFunc(d.stack.Builds(), func(b *compose.Build) bool {
		return !b.IsIgnored && slices.Contains(build.Users(d.stack, b), strings.TrimPrefix(spec.Name, d.stack.Name+"_"))
	})

	switch {
	case isBuilt:
		return "skipped, because it is built", nil
	case tag == "" || writtenDigest != "":
		return "skipped, because the file pins its digest", nil
	case cluster.IsSwarmImage(image) || cluster.IsSwarmImage(d.deployedImage(spec.Name)):
		return "skipped, because its image is stored in the swarm", nil
	}

	login, err := d.findLogin(image)
	if err != nil {
		return "", err
	}

	ctx, cancel := context.WithTimeout(ctx, tagLookupTimeout)
	defer cancel()

	options := client.DistributionInspectOptions{EncodedRegistryAuth: login}
	found, err := d.cli.Client().DistributionInspect(ctx, tag, options)
	if err != nil {
		return "", fmt.Errorf("service %s: cannot look up %s: %w", spec.Name, tag, daemon.WithoutPreamble(err))
	}

	digest := found.Descriptor.Digest.String()
	d.setPending(spec.Name, tag+"@"+digest, image)
	if d.deployedImage(spec.Name) == tag+"@"+digest {
		return tag + " is up to date", nil
	}
	return fmt.Sprintf("the next 'up' deploys %s@%s", tag, cluster.ShortDigest(digest)), nil
}
