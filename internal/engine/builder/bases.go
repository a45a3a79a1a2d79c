package builder

import (
	"context"
	"fmt"
	"slices"

	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	controlapi "github.com/moby/buildkit/api/services/control"
	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/builder/wire"
	"shoal.dev/shoal/internal/lib/registryauth"
)

// cappedRun is the capped build that has the turn.
type cappedRun struct {
	options *engine.BuildOptions
	session string
	// lease keeps the bases until the build ends.
	lease string
	// hostname is that of all steps, if the build is fenced or has an egress list.
	hostname string
	// cache may be nil: every base then needs its registry.
	cache *baseCache
}

// beginCapped makes the build that has the turn known to the frontend and the worker. The caller must call end.
func (b *Builder) beginCapped(
	ctx context.Context,
	request *controlapi.SolveRequest,
	o *engine.BuildOptions,
) (end func(), err error) {
	ctx = namespaces.WithNamespace(context.WithoutCancel(ctx), b.cfg.Namespace)
	manager := b.cfg.Containerd.LeasesService()
	lease, err := manager.Create(ctx, leases.WithRandomID(), leases.WithExpiration(cappedTimeout))
	if err != nil {
		return nil, err
	}

	run := &cappedRun{options: o, session: request.Session, lease: lease.ID}
	run.cache = &baseCache{blobs: b.cfg.Containerd.ContentStore(), leases: manager, namespace: b.cfg.Namespace}
	switch {
	case o.Capped.IsFenced:
		run.hostname = fence(request, o)
		run.cache.scope = "fenced " + o.Capped.Owner
	case o.Capped.Egress != nil: // not the fenced builds' name, which would share their cache
		run.hostname = nameSteps(request, "unfenced "+o.Capped.Owner)
	}
	b.capped.Store(run)

	return func() {
		b.capped.Store(nil)
		_ = manager.Delete(ctx, lease) // or else it expires
	}, nil
}

// fetchBase stores a base as the registry serves it to one of the build's logins, and returns the digest of its
// manifest, and its config. BuildKit then finds it by that digest. While the registry is unreachable, it returns
// the base of an earlier build, unless this one must pull.
//
// BuildKit itself gets only the client's logins: it keeps one for a whole registry, and shares tokens between builds.
func (r *cappedRun) fetchBase(ctx context.Context, cfg *Config, c *wire.Call) (base wire.Reply, err error) {
	name, err := reference.ParseNormalizedNamed(c.Name)
	if err != nil {
		return wire.Reply{}, err
	}

	capped := r.options.Capped
	capped.OnProgress(engine.BuildProgress{Status: "pulling " + reference.FamiliarString(name)})

	own := findLogin(r.options.Auth, reference.Domain(name))
	use := func(auth *registry.AuthConfig) (err error) {
		base.Manifest, base.Data, err = cfg.FetchBase(leases.WithLease(ctx, r.lease), name.String(), c.Platform, auth)
		return err
	}

	if capped.TryLogins == nil {
		err = use(&own)
	} else {
		err = capped.TryLogins(ctx, name.String(), &own, use)
	}
	if err == nil {
		r.rememberBase(ctx, cfg, c, base.Manifest)
		return base, nil
	}

	// A registry that denies access, or no longer has the tag, has given an answer.
	isUnreachable := errdefs.IsUnavailable(err) || errdefs.IsResourceExhausted(err) || errdefs.IsDeadlineExceeded(err)
	if !isUnreachable || r.options.Pull || r.cache == nil {
		return wire.Reply{}, err
	}

	cached, cacheErr := r.cache.load(ctx, c, r.lease)
	if cacheErr != nil {
		return wire.Reply{}, err // the registry's error is the one that the user can act on
	}

	capped.OnProgress(engine.BuildProgress{Warning: fmt.Sprintf(
		"using the cached base image %s, because its registry is unavailable: %s", reference.FamiliarString(name), err)})
	return cached, nil
}

// rememberBase records what a base has resolved to. A failure does not affect this build.
func (r *cappedRun) rememberBase(ctx context.Context, cfg *Config, c *wire.Call, root digest.Digest) {
	if r.cache == nil {
		return
	}
	if err := r.cache.remember(ctx, c, root); err != nil {
		cfg.Log.Warn("cannot record a base image for builds during a registry outage", "image", c.Name, "error", err)
	}
}

// findUnfencedRun returns the capped build that has made a call, or nil if there is none or it is fenced.
func (b *Builder) findUnfencedRun(c *wire.Call) *cappedRun {
	run := b.capped.Load()
	if run == nil || !slices.Contains(c.Sessions, run.session) || run.options.Capped.IsFenced {
		return nil
	}
	return run
}

// retryBase answers [wire.CallRetryBase].
func (b *Builder) retryBase(ctx context.Context, c *wire.Call) (wire.Reply, error) {
	run := b.findUnfencedRun(c)
	if run == nil {
		return wire.Reply{}, nil
	}

	base, err := run.fetchBase(ctx, &b.cfg, c)
	if err != nil && !registryauth.IsRefusal(err) { // a refusal says which logins were tried
		return wire.Reply{}, nil
	}
	return base, err
}
