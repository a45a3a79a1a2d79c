package builder

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	controlapi "github.com/moby/buildkit/api/services/control"
	"github.com/moby/buildkit/frontend/dockerfile/dockerfile2llb"
	"github.com/moby/buildkit/frontend/dockerui"
	gateway "github.com/moby/buildkit/frontend/gateway/client"
	"github.com/moby/buildkit/solver/pb"
	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/builder/child"
	"shoal.dev/shoal/internal/engine/builder/wire"
)

// willingBuildKit runs whatever reaches it.
type willingBuildKit struct{ gateway.Client }

func (willingBuildKit) Solve(context.Context, gateway.SolveRequest) (*gateway.Result, error) {
	return nil, nil
}

func (willingBuildKit) BuildOpts() gateway.BuildOpts { return gateway.BuildOpts{} }

// fetchTestBase is a registry with public images, and private ones for the password "shop".
func fetchTestBase(_ context.Context, ref string, _ ocispec.Platform, auth *registry.AuthConfig) (
	digest.Digest, []byte, error,
) {
	if strings.Contains(ref, "private") && auth.Password != "shop" {
		return "", nil, errors.New("pull access denied")
	}

	onBuild := ""
	if strings.Contains(ref, "onbuild") {
		onBuild = `"RUN --network=host true"`
	}
	config := `{"config":{"OnBuild":[` + onBuild + `]},"rootfs":{"type":"layers","diff_ids":["sha256:1"]}}`
	return digest.FromString(ref), []byte(config), nil
}

// planFenced has BuildKit's frontend plan a Dockerfile behind the fence. change may spoil the frontend's settings.
func planFenced(t *testing.T, dockerfile string, change func(*dockerui.Config)) error {
	o := &engine.BuildOptions{
		Auth:   map[string]registry.AuthConfig{"own.example": {Password: "shop"}},
		Capped: &engine.CappedBuild{Owner: "shop", Dockerfile: dockerfile, OnProgress: func(engine.BuildProgress) {}},
	}
	if err := checkSyntax(o); err != nil {
		return err
	}

	request := &controlapi.SolveRequest{FrontendAttrs: map[string]string{}}
	b := &Builder{cfg: Config{FetchBase: fetchTestBase}}
	o.Capped.IsFenced = true
	b.capped.Store(&cappedRun{options: o, session: request.Session, hostname: fence(request, o)})
	ask := func(ctx context.Context, c wire.Call) (wire.Reply, error) { return b.answerFenced(ctx, &c) }
	c := &child.FencedClient{Client: willingBuildKit{}, Ask: ask, Hostname: b.capped.Load().hostname}

	settings := dockerui.Config{
		Hostname:         request.FrontendAttrs["hostname"],
		CacheIDNamespace: request.FrontendAttrs["build-arg:BUILDKIT_CACHE_MOUNT_NS"],
	}
	change(&settings)

	caps := pb.Caps.CapSet(pb.Caps.All())
	options := dockerfile2llb.ConvertOpt{Config: settings, MetaResolver: c, LLBCaps: &caps}
	plan, err := dockerfile2llb.Dockerfile2LLB(t.Context(), []byte(dockerfile), options)
	if err != nil {
		return err
	}

	steps, err := plan.State.Marshal(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	_, err = c.Solve(t.Context(), gateway.SolveRequest{Definition: steps.ToPB()})
	return err
}

func TestFenceAroundDockerfiles(t *testing.T) {
	pin := "@" + digest.FromString("blog").String()
	const denied, swarms = "pull access denied", "a base from swarm.alt needs an admin"
	for dockerfile, want := range map[string]string{
		"FROM a\nCOPY . /\nRUN --mount=type=cache,target=/c --mount=type=secret,id=s true": "",

		"FROM a:1" + pin + " AS b\nFROM scratch\nCOPY --link --from=b / /": "",

		"# syntax=docker/dockerfile:1\nFROM a\nRUN <<E\ntrue\nE": "",
		"# syntax=docker.io/docker/dockerfile:1.7-labs\nFROM a":  "",
		"# syntax=docker/dockerfile.example/x\nFROM a":           "the syntax docker/dockerfile.example/x needs",
		"// syntax=corp.example/frontend\nFROM a":                "the syntax corp.example/frontend needs",

		"FROM own.example/private":        "",
		"FROM blog.example/private":       denied,
		"FROM blog.example/private" + pin: denied,
		"FROM swarm.alt/blog/web" + pin:   swarms,

		"ARG B=swarm.alt/blog/web:1\nFROM $B":                       swarms,
		"FROM a\nCOPY --from=swarm.alt/blog/web:1 / /":              swarms,
		"FROM a\nRUN --mount=from=blog.example/private,dst=/b true": denied,

		"FROM a\nRUN --network=none true":          "",
		"FROM a\nRUN --network=host true":          "RUN --network=host needs an admin",
		"FROM onbuild":                             "RUN --network=host needs an admin",
		"FROM a\nRUN --security=insecure true":     "RUN --security=insecure needs an admin",
		"FROM a\nRUN --device=a.example/gpu true":  "RUN --device needs an admin",
		"FROM a\nADD https://corp.example/a /":     "ADD of a URL or a Git repository needs an admin",
		"FROM a\nADD https://corp.example/a.git /": "ADD of a URL or a Git repository needs an admin",
	} {
		got := fmt.Sprint(planFenced(t, dockerfile, func(*dockerui.Config) {}))
		if !strings.Contains(got, cmp.Or(want, "<nil>")) {
			t.Errorf("%q: got %s, want %q", dockerfile, got, want)
		}
	}
}

func TestFencedStepsStayInTheirPartOfTheCache(t *testing.T) {
	for want, change := range map[string]func(*dockerui.Config){
		"a host name of its own":      func(c *dockerui.Config) { c.Hostname = "" },
		"a cache outside the stack's": func(c *dockerui.Config) { c.CacheIDNamespace = "" },
	} {
		err := planFenced(t, "FROM a\nRUN --mount=type=cache,target=/c true", change)
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestSyntaxByArgument(t *testing.T) {
	for syntax, isAllowed := range map[string]bool{"docker/dockerfile:1": true, "corp.example/frontend": false} {
		o := &engine.BuildOptions{Args: map[string]*string{"BUILDKIT_SYNTAX": &syntax}, Capped: &engine.CappedBuild{}}
		if err := checkSyntax(o); (err == nil) != isAllowed {
			t.Errorf("%s: got %v, want allowed: %t", syntax, err, isAllowed)
		}
	}
}

func TestFencedBuildsShareNoContextAndNoTitle(t *testing.T) {
	admins := &engine.CappedBuild{Title: "blog_web", Owner: "blog"}
	blogs := &engine.CappedBuild{Title: "blog_web", Owner: "blog", IsFenced: true}
	shops := &engine.CappedBuild{Title: "blog_web", Owner: "shop", IsFenced: true}

	if keys := map[string]bool{contextKey(admins): true, contextKey(blogs): true, contextKey(shops): true}; len(keys) < 3 {
		t.Errorf("got the keys %v, want three", keys)
	}
	if got := titleFor(shops, admins) + ", " + titleFor(blogs, admins); got != "another build, blog_web" {
		t.Errorf("shop and blog wait for %s, want another build and blog_web", got)
	}
}
