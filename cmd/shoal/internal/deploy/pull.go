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
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
)

// tagLookupTimeout limits the question for one tag's digest.
const tagLookupTimeout = time.Minute

// Pull looks up the digests of the services' tags, and records the new ones for the next deploy from this folder. It
// changes nothing in the swarm. After a failed lookup it records nothing, unless it ignores failures.
func Pull(ctx context.Context, cli *dryrun.Cli, opts Options, ignoresFailures bool) error {
	p, err := loadForImages(ctx, cli, opts)
	if err != nil {
		return err
	}
	isNew := len(p.before.Services)+len(p.before.State.RemovedImages)+len(p.pending.byService) == 0
	if isNew && !slices.ContainsFunc(p.stack.Builds(), (*compose.Build).NamesRegistryImage) {
		p.out.Printf("Nothing to pull yet: at 'shoal compose up', each node pulls what it runs.")
		return nil
	}

	var errs []error
	for _, spec := range p.stack.Services {
		outcome, err := p.images().pullService(ctx, &spec)
		switch {
		case err == nil:
			p.out.Printf("%s", progress.Wrap(strings.TrimPrefix(spec.Name, p.stack.Name+"_")+": "+outcome, "  "))
		case ignoresFailures && ctx.Err() == nil:
			p.out.Warnf("%v", err)
		default:
			errs = append(errs, err)
		}
	}

	if len(errs) > 0 {
		return fmt.Errorf("%w\nTo update the other images, add --ignore-pull-failures", errors.Join(errs...))
	}
	return p.pending.write()
}

// pullService looks up one service's tag, and describes the outcome.
func (m images) pullService(ctx context.Context, spec *swarm.ServiceSpec) (string, error) {
	image := cluster.ImageOf(spec)
	tag, writtenDigest := cluster.SplitDigest(image)
	i := slices.IndexFunc(m.stack.Builds(), func(b *compose.Build) bool {
		return !b.IsIgnored && slices.Contains(build.Users(m.stack, b), strings.TrimPrefix(spec.Name, m.stack.Name+"_"))
	})

	switch {
	case i >= 0:
		return m.pullBuildable(ctx, spec.Name, m.stack.Builds()[i])
	case tag == "" || writtenDigest != "":
		return "skipped, because the file pins its digest", nil
	case cluster.IsSwarmImage(image) || cluster.IsSwarmTag(m.before.Image(spec.Name)):
		return "skipped, because its image is stored in the swarm", nil
	case len(m.before.Services)+len(m.before.State.RemovedImages) == 0:
		delete(m.pending.byService, spec.Name)
		return "each node pulls " + tag + " at the first 'up'", nil
	}

	found, err := m.lookUpImage(ctx, image)
	if err != nil {
		return "", fmt.Errorf("service %s: %w", spec.Name, err)
	}

	m.pending.set(spec.Name, found, image)
	return m.describePulled(spec.Name, found), nil
}

// pullBuildable is pullService for a service, given by its full name, that runs the image of a build section.
func (m images) pullBuildable(ctx context.Context, service string, b *compose.Build) (string, error) {
	if !m.opts.PullsBuildable || !m.opts.Compose.IsComposeMode || !b.NamesRegistryImage() || b.ForbidsPull() {
		return "skipped, because it is built", nil
	}

	found, err := m.lookUpImage(ctx, b.Image)
	switch {
	case err == nil:
		m.pending.setPulledInsteadOfBuilt(service, found, b.Image, build.HashContext(ctx, m.stack, b))
		return m.describePulled(service, found), nil
	case ctx.Err() != nil, m.findRememberedContext(b) != "":
		return "", fmt.Errorf("service %s: %w", service, err)
	}
	return fmt.Sprintf("is built from its context: %v", err), nil // for Compose, that is no failure either
}

func (m images) describePulled(service, image string) string {
	tag, digest := cluster.SplitDigest(image)
	if m.before.LastImage(service) == image {
		return tag + " is up to date"
	}
	return fmt.Sprintf("the next 'up' deploys %s@%s", tag, cluster.ShortDigest(digest))
}

// lookUpImage returns an image with the digest that its registry has for it.
func (m images) lookUpImage(ctx context.Context, image string) (string, error) {
	login, err := m.findCredentials(image)
	if err != nil {
		return "", err
	}

	ctx, cancel := context.WithTimeout(ctx, tagLookupTimeout)
	defer cancel()

	options := client.DistributionInspectOptions{EncodedRegistryAuth: login}
	found, err := m.cli.Cli.Client().DistributionInspect(ctx, image, options)
	if err != nil {
		return "", fmt.Errorf("cannot look up %s: %w", image, daemon.WithoutPreamble(err))
	}

	tag, writtenDigest := cluster.SplitDigest(image)
	if writtenDigest != "" {
		return image, nil
	}
	return tag + "@" + found.Descriptor.Digest.String(), nil
}
