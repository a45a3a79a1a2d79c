package images

import (
	"context"
	"errors"
	"io"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/containerd/containerd/v2/client"
	c8dimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/wait"
)

// Pull implements engine.Registries.
func (s *Service) Pull(ctx context.Context, ref string, o engine.PullOptions, report func(jsonstream.Message)) error {
	ctx = s.withNamespace(ctx)
	name, err := ledger.ParseImageName(ref)
	if err != nil {
		return err
	}

	if report == nil {
		report = func(jsonstream.Message) {}
	}

	if !o.AllTags {
		return s.pullImage(ctx, name, &o, report)
	}

	name = reference.TrimNamed(name)
	tags, err := s.registries.listTags(ctx, name, o.Auth)
	if errors.Is(err, errNoRepository) {
		return ledger.Errorf(errdefs.ErrNotFound, "repository %s not found", reference.FamiliarName(name))
	}
	if err != nil {
		return pullError(name, o.Platform, err)
	}

	for _, t := range tags {
		tagged, err := reference.WithTag(name, t)
		if err != nil {
			s.log.Warn("skipping an invalid tag listed by a registry", "repository", name.Name(), "tag", t)
			continue
		}

		if err := s.pullImage(ctx, tagged, &o, report); err != nil {
			return err
		}
	}

	return nil
}

func (s *Service) pullImage(
	ctx context.Context,
	name reference.Named,
	o *engine.PullOptions,
	report func(jsonstream.Message),
) (err error) {
	familiar := reference.FamiliarString(name)
	if d, ok := name.(reference.Digested); ok {
		// A digest is immutable, so a complete local copy needs no registry.
		if img, err := s.findRecord(ctx, name.String()); err == nil && s.isComplete(ctx, img.Target, o.Platform) {
			report(jsonstream.Message{Status: "Digest: " + d.Digest().String()})
			report(jsonstream.Message{Status: "Status: Image is up to date for " + familiar})
			return nil
		}
	}

	// The tasks of a service start together. Let one download while the others wait.
	release, ok := s.pulls.lock(name.String(), ctx.Done())
	if !ok {
		return context.Cause(ctx)
	}
	defer release()

	from, err := s.findOrigin(ctx, name, o)
	if err != nil {
		return err
	}
	defer func() { from.end(err == nil) }()

	target := from.target
	tag := target.Digest.String()
	if t, ok := name.(reference.Tagged); ok {
		tag = t.Tag()
	}

	report(jsonstream.Message{ID: tag, Status: "Pulling from " + reference.Path(name)})
	old, err := s.records.Get(ctx, name.String())
	same := err == nil && old.Target.Digest == target.Digest
	if !same || !s.isComplete(ctx, target, o.Platform) {
		err := s.fetchImage(ctx, name, from, o.Platform, report)
		if err != nil && from.registry == nil {
			return swarmPullError(name, err)
		}
		if err != nil {
			return pullError(name, o.Platform, err)
		}
	}

	status := "Image is up to date for "
	if !same {
		status = "Downloaded newer image for "
	}

	s.ledger.ReportImage(familiar, reference.FamiliarName(name), "pull", s.imageLabels(ctx, target))
	report(jsonstream.Message{Status: "Digest: " + target.Digest.String()})
	report(jsonstream.Message{Status: "Status: " + status + familiar})
	return nil
}

// isComplete reports whether the image is downloaded and unpacked for the platform.
func (s *Service) isComplete(ctx context.Context, target ocispec.Descriptor, want *ocispec.Platform) bool {
	all, err := s.variants(ctx, target)
	if err != nil {
		return false
	}

	if want == nil && c8dimages.IsIndexType(target.MediaType) {
		host := platforms.DefaultSpec()
		want = &host
	}

	v := selectVariant(all, want)
	return v != nil && v.unpacked
}

// An interrupted download is retried with exponential backoff. Docker makes five attempts.
const (
	maxPullAttempts    = 4
	initialPullBackoff = 500 * time.Millisecond
)

// fetchImage downloads, unpacks and names an image. It resumes interrupted downloads.
func (s *Service) fetchImage(
	ctx context.Context,
	name reference.Named,
	from *origin,
	want *ocispec.Platform,
	report func(jsonstream.Message),
) error {
	// One lease covers all attempts, so partial downloads survive between them.
	ctx, release, err := s.client.WithLease(ctx)
	if err != nil {
		return err
	}
	defer func() {
		if err := release(context.WithoutCancel(ctx)); err != nil {
			s.log.Warn("cannot release the lease of a pull", "image", name.String(), "error", err)
		}
	}()
	defer s.cache.invalidate(from.target.Digest)
	defer s.noteFetch(ctx, from.target.Digest)()

	p := &pullProgress{store: s.client.ContentStore(), report: report, layers: map[digest.Digest]*layerDownload{}}
	if from.peers != nil {
		p.report = func(m jsonstream.Message) {
			from.peers.transfer.Progress()
			report(m)
		}
	}

	backoff := wait.NewBackoff(s.registries.backoff, maxRetryWait)
	for attempt := 1; ; attempt++ {
		err := s.fetchOnce(ctx, name, from, want, p)
		if err == nil {
			break
		}

		if attempt == maxPullAttempts || !isInterrupted(err) || ctx.Err() != nil {
			s.abortCorruptIngest(ctx, err)
			return err
		}

		s.log.Info("resuming an interrupted pull", "image", name.String(), "error", err)
		if err := wait.Sleep(ctx, backoff.NextBackOff()); err != nil {
			return err
		}
	}

	p.finish()

	s.namesMu.Lock()
	defer s.namesMu.Unlock()
	return s.setName(ctx, name.String(), from.target, "")
}

func (s *Service) fetchOnce(
	ctx context.Context,
	name reference.Named,
	from *origin,
	want *ocispec.Platform,
	p *pullProgress,
) error {
	match := platforms.Default()
	if want != nil {
		match = platforms.Only(*want)
	}

	watchCtx, stop := context.WithCancel(ctx)
	watchDone := make(chan struct{})
	go func() { defer close(watchDone); p.watch(watchCtx) }()
	defer func() { stop(); <-watchDone }()

	wrap := func(h c8dimages.Handler) c8dimages.Handler { return p.trackLayers(checkChildren(from.wrap(h))) }
	_, err := s.client.Pull(ctx, name.String(),
		client.WithResolver(pinnedResolver{from.registry, name.String(), from.target}),
		client.WithPlatformMatcher(match),
		client.WithPullUnpack,
		// Otherwise containerd skips a layer that it has unpacked from a blob of another compression.
		client.WithUnpackOpts([]client.UnpackOpt{client.WithUnpackFetchAllContent()}),
		client.WithPullSnapshotter(Snapshotter),
		client.WithImageHandlerWrapper(wrap))
	return err
}

// isInterrupted reports whether err is a broken connection or an overloaded mirror, which is worth a retry.
func isInterrupted(err error) bool {
	if errors.Is(err, errStalled) || errors.Is(err, errGaveUp) {
		return false
	}

	var status remoteerrors.ErrUnexpectedStatus
	if errors.As(err, &status) {
		return isTransientStatus(status.StatusCode)
	}

	return errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// abortCorruptIngest discards a download that failed digest verification. Otherwise every later pull would resume it
// and fail the same way. Downloads that were only interrupted are kept.
func (s *Service) abortCorruptIngest(ctx context.Context, pullErr error) {
	const prefix = "failed commit on ref " // containerd's message; the quoted ingest ref follows
	_, rest, ok := strings.Cut(pullErr.Error(), prefix)
	if !ok {
		return
	}

	ref, err := strconv.QuotedPrefix(rest)
	if err == nil {
		ref, err = strconv.Unquote(ref)
	}

	if err == nil {
		err = s.client.ContentStore().Abort(context.WithoutCancel(ctx), ref)
	}

	if err != nil && !errdefs.IsNotFound(err) {
		s.log.Warn("cannot discard a corrupt download", "error", err)
	}
}

// pinnedResolver always resolves to target, so a tag that moves during a pull has no effect on it. It makes
// containerd store the image as dangling; setName then moves the real name without losing the image that had it.
type pinnedResolver struct {
	remotes.Resolver // nil if there is no registry

	name   string
	target ocispec.Descriptor
}

func (p pinnedResolver) Resolve(context.Context, string) (string, ocispec.Descriptor, error) {
	return ledger.DanglingPrefix + p.target.Digest.String(), p.target, nil
}

func (p pinnedResolver) Fetcher(ctx context.Context, _ string) (remotes.Fetcher, error) {
	if p.Resolver == nil {
		return remotes.FetcherFunc(func(context.Context, ocispec.Descriptor) (io.ReadCloser, error) {
			return nil, errNoRegistry
		}), nil
	}

	return p.Resolver.Fetcher(ctx, p.name)
}
