package builder

import (
	"context"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	controlapi "github.com/moby/buildkit/api/services/control"
	"github.com/moby/buildkit/client/llb/sourceresolver"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/solver"
	"github.com/moby/buildkit/solver/pb"
	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/engine"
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
	switch {
	case o.Capped.IsFenced:
		run.hostname = fence(request, o)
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
// manifest, and its config. BuildKit then finds it by that digest.
//
// BuildKit itself gets only the client's logins: it keeps one for a whole registry, and shares tokens between builds.
func (r *cappedRun) fetchBase(ctx context.Context, cfg *Config, c *call) (base reply, err error) {
	name, err := reference.ParseNormalizedNamed(c.Name)
	if err != nil {
		return reply{}, err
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
	return base, err
}

// retryBase answers [callRetryBase].
func (b *Builder) retryBase(ctx context.Context, c *call) (reply, error) {
	run := b.capped.Load()
	if run == nil || !slices.Contains(c.Sessions, run.session) || run.options.Capped.IsFenced {
		return reply{}, nil
	}

	base, err := run.fetchBase(ctx, &b.cfg, c)
	if err != nil && !registryauth.IsRefusal(err) { // a refusal says which logins were tried
		return reply{}, nil
	}
	return base, err
}

// newBaseCall returns a call for the image that a frontend looks up.
func newBaseCall(kind callKind, sessions []string, name reference.Named, opt sourceresolver.Opt) call {
	c := call{Kind: kind, Sessions: sessions, Name: name.String()}
	c.Platform = platforms.DefaultSpec()
	if opt.ImageOpt != nil && opt.ImageOpt.Platform != nil {
		c.Platform = *opt.ImageOpt.Platform
	}
	return c
}

// ResolveSourceMetadata implements worker.Worker. An image that BuildKit cannot find for a capped build gets a second
// chance with that build's other logins. Every frontend looks its images up here.
func (w *engineWorker) ResolveSourceMetadata(
	ctx context.Context,
	op *pb.SourceOp,
	opt sourceresolver.Opt,
	sessions *session.Manager,
	job solver.JobContext,
) (*sourceresolver.MetaResponse, error) {
	found, firstErr := w.Worker.ResolveSourceMetadata(ctx, op, opt, sessions, job)
	if firstErr == nil || job == nil {
		return found, firstErr
	}

	ref, isImage := strings.CutPrefix(op.Identifier, "docker-image://")
	name, err := reference.ParseNormalizedNamed(ref)
	if !isImage || err != nil || reference.Domain(name) == engine.SwarmHost {
		return nil, firstErr
	}

	base, err := w.daemon.ask(ctx, newBaseCall(callRetryBase, session.AllSessionIDs(job.Session()), name, opt))
	if err != nil {
		return nil, err
	}
	if base.Manifest == "" {
		return nil, firstErr
	}

	image := &sourceresolver.ResolveImageResponse{Digest: base.Manifest, Config: base.Data}
	return &sourceresolver.MetaResponse{Op: op, Image: image}, nil
}
