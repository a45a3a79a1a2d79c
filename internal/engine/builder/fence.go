package builder

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/distribution/reference"
	controlapi "github.com/moby/buildkit/api/services/control"
	"github.com/moby/buildkit/client/llb/sourceresolver"
	dockerfile "github.com/moby/buildkit/frontend/dockerfile/builder"
	"github.com/moby/buildkit/frontend/dockerfile/parser"
	gateway "github.com/moby/buildkit/frontend/gateway/client"
	"github.com/moby/buildkit/solver/pb"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/outward"
)

// A fenced build runs the built-in Dockerfile frontend behind a [fencedClient], which sees every image that it looks up
// and every step that it plans. So the checks need not read the Dockerfile, whose variables and whose bases' ONBUILD
// instructions are resolved by then.

// fencedFrontend is the name of that frontend in BuildKit.
const fencedFrontend = "dockerfile.fenced"

// dockersSyntax matches the frontends for which the built-in one stands in.
var dockersSyntax = regexp.MustCompile(`^(docker\.io/)?docker/dockerfile(-upstream)?([:@]\S+)?$`)

// fence changes a request so that it runs behind the fence, and returns the host name of its steps.
//
// A step's key in the cache leaves out its proxies, the addresses of its extra hosts and the values of its secrets.
// Whoever shares that key can plant a step's result, or read another's. The key does cover the host name, so each owner
// has their own.
func fence(request *controlapi.SolveRequest, o *engine.BuildOptions) (hostname string) {
	hostname = nameSteps(request, o.Capped.Owner)
	request.Frontend, request.Entitlements = fencedFrontend, nil
	request.FrontendAttrs["build-arg:BUILDKIT_CACHE_MOUNT_NS"] = hostname
	request.FrontendAttrs["image-resolve-mode"] = pb.AttrImageResolveModeForcePull
	request.FrontendAttrs["cmdline"] = "" // tells the frontend that it is the one that "# syntax" names

	return hostname
}

// contextKey returns the key of a build's context in the cache. A client that shares it can read the files, by saying
// that they have not changed, and replace them unnoticed.
func contextKey(c *engine.CappedBuild) string {
	if !c.IsFenced {
		return c.Title
	}
	return fmt.Sprintf("fenced/%x", sha256.Sum256(fmt.Appendf(nil, "%q %q", c.Owner, c.Title)))
}

// titleFor returns what a build that waits may know of the one that has the turn.
func titleFor(waiting, holder *engine.CappedBuild) string {
	if waiting.IsFenced && waiting.Owner != holder.Owner {
		return "another build"
	}
	return holder.Title
}

// answerFenced answers [callFence] and [callBase], in the daemon.
func (b *Builder) answerFenced(ctx context.Context, c *call) (reply, error) {
	f := b.capped.Load()
	if f == nil || !f.options.Capped.IsFenced || !slices.Contains(c.Sessions, f.session) {
		return reply{}, errors.New("the frontend " + fencedFrontend + " serves only the builds of a deploy")
	}

	if c.Kind == callBase {
		return f.fetchBase(outward.Only(ctx), &b.cfg, c)
	}
	return reply{Hostname: f.hostname}, checkSyntax(f.options)
}

func (c *child) runFencedFrontend(ctx context.Context, client gateway.Client) (*gateway.Result, error) {
	r, err := c.daemon.ask(ctx, call{Kind: callFence, Sessions: []string{client.BuildOpts().SessionID}})
	if err != nil {
		return nil, err
	}

	return dockerfile.Build(ctx, &fencedClient{Client: client, ask: c.daemon.ask, hostname: r.Hostname})
}

// checkSyntax refuses a Dockerfile that is meant for a frontend of its own, which would plan any steps it likes.
func checkSyntax(o *engine.BuildOptions) error {
	syntax, _, _, _ := parser.DetectSyntax([]byte(o.Capped.Dockerfile))
	if arg := o.Args["BUILDKIT_SYNTAX"]; arg != nil {
		syntax = cmp.Or(strings.TrimSpace(*arg), syntax)
	}

	if syntax != "" && !dockersSyntax.MatchString(syntax) {
		return needsAdmin("the syntax "+syntax, "use docker/dockerfile")
	}
	return nil
}

func needsAdmin(what, wayOut string) error { return fmt.Errorf("%s needs an admin: %s", what, wayOut) }

// errFetch refuses what the daemon would fetch itself, from the host's network and with the host's git.
var errFetch = needsAdmin("ADD of a URL or a Git repository", "fetch it in a RUN step")

// fencedClient is the frontend's way to BuildKit.
type fencedClient struct {
	gateway.Client
	ask      func(context.Context, call) (reply, error)
	hostname string // of all steps, and the namespace of their cache mounts
	// bases has a key for each source of an image that a registry has served to this build.
	bases sync.Map
}

// ResolveImageConfig admits an image as a base if its registry serves it to the build's logins. BuildKit would take
// what the host has under that name or digest, whoever brought it there. It then finds all blobs stored, and so never
// calls the registry, which could send it on to the host's own addresses.
func (c *fencedClient) ResolveImageConfig(
	ctx context.Context,
	ref string,
	opt sourceresolver.Opt,
) (string, digest.Digest, []byte, error) {
	if opt.OCILayoutOpt != nil { // see resultsLayout
		c.bases.Store("oci-layout://"+ref, true)
		return c.Client.ResolveImageConfig(ctx, ref, opt)
	}

	name, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return "", "", nil, err
	}
	if reference.Domain(name) == engine.SwarmHost {
		return "", "", nil, needsAdmin("a base from "+engine.SwarmHost, "make it a stage of this Dockerfile")
	}

	base, err := c.ask(ctx, newBaseCall(callBase, []string{c.BuildOpts().SessionID}, name, opt))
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
func (*fencedClient) ResolveSourceMetadata(
	context.Context,
	*pb.SourceOp,
	sourceresolver.Opt,
) (*sourceresolver.MetaResponse, error) {
	return nil, errFetch
}

// Solve implements gateway.Client.
func (c *fencedClient) Solve(ctx context.Context, req gateway.SolveRequest) (*gateway.Result, error) {
	if req.Frontend != "" || len(req.CacheImports) > 0 {
		return nil, needsAdmin("another frontend or cache", "remove it")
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
func (c *fencedClient) checkOp(op *pb.Op) error {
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
			return needsAdmin("the image "+image, "take it from a registry")
		}
		return errFetch
	}

	return needsAdmin(fmt.Sprintf("a step of the kind %T", op.Op), "remove it")
}

func (c *fencedClient) checkRun(run *pb.ExecOp) error {
	switch {
	case run.Network != pb.NetMode_UNSET && run.Network != pb.NetMode_NONE:
		return needsAdmin("RUN --network=host", "use default or none")
	case run.Security != pb.SecurityMode_SANDBOX:
		return needsAdmin("RUN --security=insecure", "remove the flag")
	case len(run.CdiDevices) > 0:
		return needsAdmin("RUN --device", "remove the flag")
	case run.Meta.GetHostname() != c.hostname:
		return needsAdmin("a step with a host name of its own", "remove BUILDKIT_SANDBOX_HOSTNAME")
	}

	for _, m := range run.Mounts {
		if m.CacheOpt != nil && !strings.HasPrefix(m.CacheOpt.ID, c.hostname+"/") {
			return needsAdmin("a cache outside the stack's", "remove BUILDKIT_CACHE_MOUNT_NS")
		}
	}

	return nil
}
