package child

import (
	"context"
	"strings"

	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/moby/buildkit/client/llb/sourceresolver"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/solver"
	"github.com/moby/buildkit/solver/pb"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/builder/wire"
)

// newBaseCall returns a call for the image that a frontend looks up.
func newBaseCall(kind wire.CallKind, sessions []string, name reference.Named, opt sourceresolver.Opt) wire.Call {
	c := wire.Call{Kind: kind, Sessions: sessions, Name: name.String()}
	c.Platform = platforms.DefaultSpec()
	if opt.ImageOpt != nil && opt.ImageOpt.Platform != nil {
		c.Platform = *opt.ImageOpt.Platform
	}
	return c
}

// ResolveSourceMetadata implements worker.Worker. An image that BuildKit cannot find for a capped build gets a second
// chance with that build's other logins, and in the daemon's cache. Every frontend looks its images up here.
func (w *engineWorker) ResolveSourceMetadata(
	ctx context.Context,
	op *pb.SourceOp,
	opt sourceresolver.Opt,
	sessions *session.Manager,
	job solver.JobContext,
) (*sourceresolver.MetaResponse, error) {
	found, firstErr := w.Worker.ResolveSourceMetadata(ctx, op, opt, sessions, job)
	if job == nil {
		return found, firstErr
	}

	ref, isImage := strings.CutPrefix(op.Identifier, "docker-image://")
	name, err := reference.ParseNormalizedNamed(ref)
	if !isImage || err != nil || reference.Domain(name) == engine.SwarmHost {
		return found, firstErr
	}

	c := newBaseCall(wire.CallRetryBase, session.AllSessionIDs(job.Session()), name, opt)
	if firstErr == nil {
		if found.Image != nil {
			c.Kind, c.Target.Digest = wire.CallFoundBase, found.Image.Digest
			_, _ = w.daemon.ask(ctx, c) // only later builds need it
		}
		return found, nil
	}

	base, err := w.daemon.ask(ctx, c)
	if err != nil {
		return nil, err
	}
	if base.Manifest == "" {
		return nil, firstErr
	}

	image := &sourceresolver.ResolveImageResponse{Digest: base.Manifest, Config: base.Data}
	return &sourceresolver.MetaResponse{Op: op, Image: image}, nil
}
