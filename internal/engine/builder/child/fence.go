package child

import (
	"context"
	"fmt"
	"strings"
	"sync"

	"github.com/distribution/reference"
	"github.com/moby/buildkit/client/llb/sourceresolver"
	dockerfile "github.com/moby/buildkit/frontend/dockerfile/builder"
	gateway "github.com/moby/buildkit/frontend/gateway/client"
	"github.com/moby/buildkit/solver/pb"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/builder/wire"
)

// A fenced build runs the built-in Dockerfile frontend behind a [FencedClient], which sees every image that it looks up
// and every step that it plans. So the checks need not read the Dockerfile, whose variables and whose bases' ONBUILD
// instructions are resolved by then.

func (c *child) runFencedFrontend(ctx context.Context, client gateway.Client) (*gateway.Result, error) {
	r, err := c.daemon.ask(ctx, wire.Call{Kind: wire.CallFence, Sessions: []string{client.BuildOpts().SessionID}})
	if err != nil {
		return nil, err
	}

	return dockerfile.Build(ctx, &FencedClient{Client: client, Ask: c.daemon.ask, Hostname: r.Hostname})
}

// errFetch refuses what the daemon would fetch itself, from the host's network and with the host's git.
var errFetch = wire.NeedsAdmin("ADD of a URL or a Git repository", "fetch it in a RUN step")

// FencedClient is the frontend's way to BuildKit.
type FencedClient struct {
	gateway.Client
	Ask      func(context.Context, wire.Call) (wire.Reply, error)
	Hostname string // of all steps, and the namespace of their cache mounts
	// bases has a key for each source of an image that a registry has served to this build.
	bases sync.Map
}

// ResolveImageConfig admits an image as a base if its registry serves it to the build's logins. BuildKit would take
// what the host has under that name or digest, whoever brought it there. It then finds all blobs stored, and so never
// calls the registry, which could send it on to the host's own addresses.
func (c *FencedClient) ResolveImageConfig(
	ctx context.Context,
	ref string,
	opt sourceresolver.Opt,
) (string, digest.Digest, []byte, error) {
	if opt.OCILayoutOpt != nil { // the result of another build of this deploy
		c.bases.Store("oci-layout://"+ref, true)
		return c.Client.ResolveImageConfig(ctx, ref, opt)
	}

	name, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return "", "", nil, err
	}
	if reference.Domain(name) == engine.SwarmHost {
		return "", "", nil, wire.NeedsAdmin("a base from "+engine.SwarmHost, "make it a stage of this Dockerfile")
	}

	base, err := c.Ask(ctx, newBaseCall(wire.CallBase, []string{c.BuildOpts().SessionID}, name, opt))
	if err != nil {
		return "", "", nil, err
	}

	pinned, err := reference.WithDigest(name, base.Manifest)
	if err != nil {
		return "", "", nil, err
	}

	c.bases.Store("docker-image://"+pinned.String(), true)
	return pinned.String(), base.Manifest, base.Data, nil // the frontend does not pin that of a named context
}

// ResolveSourceMetadata implements gateway.Client. The frontend calls it only for URLs.
func (*FencedClient) ResolveSourceMetadata(
	context.Context,
	*pb.SourceOp,
	sourceresolver.Opt,
) (*sourceresolver.MetaResponse, error) {
	return nil, errFetch
}

// Solve implements gateway.Client.
func (c *FencedClient) Solve(ctx context.Context, req gateway.SolveRequest) (*gateway.Result, error) {
	if req.Frontend != "" || len(req.CacheImports) > 0 {
		return nil, wire.NeedsAdmin("another frontend or cache", "remove it")
	}

	for _, data := range req.Definition.GetDef() {
		var op pb.Op
		if err := op.UnmarshalVT(data); err != nil {
			return nil, err
		}
		if err := c.checkOp(&op); err != nil {
			return nil, err
		}
	}

	return c.Client.Solve(ctx, req)
}

// checkOp is an allow list of the steps of a build.
func (c *FencedClient) checkOp(op *pb.Op) error {
	switch step := op.Op.(type) {
	case nil, *pb.Op_File, *pb.Op_Merge, *pb.Op_Diff: // nil names the result
		return nil
	case *pb.Op_Exec:
		return c.checkRun(step.Exec)
	case *pb.Op_Source:
		source := step.Source.Identifier
		if _, isBase := c.bases.Load(source); isBase || strings.HasPrefix(source, "local://") {
			return nil
		}
		if image, ok := strings.CutPrefix(source, "docker-image://"); ok {
			return wire.NeedsAdmin("the image "+image, "take it from a registry")
		}
		return errFetch
	}

	return wire.NeedsAdmin(fmt.Sprintf("a step of the kind %T", op.Op), "remove it")
}

func (c *FencedClient) checkRun(run *pb.ExecOp) error {
	switch {
	case run.Network != pb.NetMode_UNSET && run.Network != pb.NetMode_NONE:
		return wire.NeedsAdmin("RUN --network=host", "use default or none")
	case run.Security != pb.SecurityMode_SANDBOX:
		return wire.NeedsAdmin("RUN --security=insecure", "remove the flag")
	case len(run.CdiDevices) > 0:
		return wire.NeedsAdmin("RUN --device", "remove the flag")
	case run.Meta.GetHostname() != c.Hostname:
		return wire.NeedsAdmin("a step with a host name of its own", "remove BUILDKIT_SANDBOX_HOSTNAME")
	}

	for _, m := range run.Mounts {
		if m.CacheOpt != nil && !strings.HasPrefix(m.CacheOpt.ID, c.Hostname+"/") {
			return wire.NeedsAdmin("a cache outside the stack's", "remove BUILDKIT_CACHE_MOUNT_NS")
		}
	}

	return nil
}
