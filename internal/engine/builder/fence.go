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

	controlapi "github.com/moby/buildkit/api/services/control"
	"github.com/moby/buildkit/frontend/dockerfile/parser"
	"github.com/moby/buildkit/solver/pb"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/builder/wire"
	"shoal.dev/shoal/internal/lib/outward"
)

// dockersSyntax matches the frontends for which the built-in one stands in.
var dockersSyntax = regexp.MustCompile(`^(docker\.io/)?docker/dockerfile(-upstream)?([:@]\S+)?$`)

// fence changes a request so that it runs behind the fence, and returns the host name of its steps.
//
// A step's key in the cache leaves out its proxies, the addresses of its extra hosts and the values of its secrets.
// Whoever shares that key can plant a step's result, or read another's. The key does cover the host name, so each owner
// has their own.
func fence(request *controlapi.SolveRequest, o *engine.BuildOptions) (hostname string) {
	hostname = nameSteps(request, o.Capped.Owner)
	request.Frontend, request.Entitlements = wire.FencedFrontend, nil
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

// answerFenced answers [wire.CallFence] and [wire.CallBase], in the daemon.
func (b *Builder) answerFenced(ctx context.Context, c *wire.Call) (wire.Reply, error) {
	f := b.capped.Load()
	if f == nil || !f.options.Capped.IsFenced || !slices.Contains(c.Sessions, f.session) {
		return wire.Reply{}, errors.New("the frontend " + wire.FencedFrontend + " serves only the builds of a deploy")
	}

	if c.Kind == wire.CallBase {
		return f.fetchBase(outward.Only(ctx), &b.cfg, c)
	}
	return wire.Reply{Hostname: f.hostname}, checkSyntax(f.options)
}

// checkSyntax refuses a Dockerfile that is meant for a frontend of its own, which would plan any steps it likes.
func checkSyntax(o *engine.BuildOptions) error {
	syntax, _, _, _ := parser.DetectSyntax([]byte(o.Capped.Dockerfile))
	if arg := o.Args["BUILDKIT_SYNTAX"]; arg != nil {
		syntax = cmp.Or(strings.TrimSpace(*arg), syntax)
	}

	if syntax != "" && !dockersSyntax.MatchString(syntax) {
		return wire.NeedsAdmin("the syntax "+syntax, "use docker/dockerfile")
	}
	return nil
}
