package httpapi_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/build"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/client"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/engine"
)

// newBuildHandler returns an API handler that uses b.
func newBuildHandler(b engine.Builder) http.Handler {
	e := apitest.NewEngine()
	return httpapi.New(httpapi.Config{
		Images:  e,
		Disk:    e,
		Builder: b,
		Host:    apitest.Host{},
		Swarm:   apitest.NewSwarm(apitest.Outside),
		Version: "0.1.0",
	})
}

// TestBuild sends every supported build option.
func TestBuild(t *testing.T) {
	b := &apitest.Builder{}
	c, ctx := newClient(t, newBuildHandler(b))
	if p, err := c.Ping(ctx, client.PingOptions{}); err != nil || p.BuilderVersion != build.BuilderBuildKit {
		t.Errorf("ping: %+v, %v", p, err)
	}

	red := "red"
	long := strings.Repeat("context ", 100_000) // more than the server would read ahead
	res, err := c.ImageBuild(ctx, strings.NewReader(long), client.ImageBuildOptions{
		Tags:        []string{"a", "b:2"},
		Dockerfile:  "D",
		Target:      "last",
		NoCache:     true,
		PullParent:  true,
		Remove:      true,
		NetworkMode: "none",
		ExtraHosts:  []string{"x:1.2.3.4"},
		BuildArgs:   map[string]*string{"COLOR": &red, "HOME": nil},
		Labels:      map[string]string{"l": "v"},
		CacheFrom:   []string{"c"},
		ShmSize:     5,
		Ulimits:     []*container.Ulimit{{Name: "nofile", Soft: 1, Hard: 2}},
		Platforms:   []ocispec.Platform{{OS: "linux", Architecture: "amd64"}},
		AuthConfigs: map[string]registry.AuthConfig{"r.test": {Username: "u", Password: "p"}},
	})
	if err != nil {
		t.Fatal(err)
	}

	out, err := io.ReadAll(res.Body)
	res.Body.Close()
	if err != nil {
		t.Fatal(err)
	}

	want := `{"stream":"#1 reading\n"}
{"aux":{"ID":"` + apitest.BuiltID + `"}}
{"stream":"Successfully built 0123456789ab\n"}
{"stream":"Successfully tagged a:latest\n"}
{"stream":"Successfully tagged b:2\n"}
`
	if got := strings.ReplaceAll(string(out), "\r\n", "\n"); got != want {
		t.Errorf("the answer is\n%s", got)
	}

	if b.Context != long {
		t.Errorf("the builder read %d bytes of %d", len(b.Context), len(long))
	}

	if d := cmp.Diff(engine.BuildOptions{
		Names:      []string{"a:latest", "b:2"},
		Dockerfile: "D",
		Target:     "last",
		NoCache:    true,
		Pull:       true,
		Network:    "none",
		Hosts:      []string{"x:1.2.3.4"},
		Args:       map[string]*string{"COLOR": &red, "HOME": nil},
		Labels:     map[string]string{"l": "v"},
		CacheFrom:  []string{"c"},
		ShmSize:    5,
		Ulimits:    []*container.Ulimit{{Name: "nofile", Soft: 1, Hard: 2}},
		Platform:   &ocispec.Platform{OS: "linux", Architecture: "amd64"},
		Auth:       map[string]registry.AuthConfig{"r.test": {Username: "u", Password: "p"}},
	}, b.LastOptions); d != "" {
		t.Error(d)
	}

	b.FailWith = "exit code: 3"
	w := request(t, newBuildHandler(b), "POST", "/build?t=a", "application/x-tar", "x")
	got := w.Body.String()
	if w.Code != 200 || !strings.Contains(got, `{"errorDetail":{"message":"exit code: 3"},"error":"exit code: 3"}`) {
		t.Errorf("a build that fails: %d %s", w.Code, got)
	}

	w = request(t, newBuildHandler(b), "POST", "/build?q=1", "application/x-tar", "x")
	if w.Code != 500 || errorMessage(t, w) != "exit code: 3" {
		t.Errorf("a quiet build that fails: %d %s", w.Code, w.Body)
	}
}

// TestBuildQuery sends invalid and unsupported build options.
func TestBuildQuery(t *testing.T) {
	for query, want := range map[string]string{
		"squash=1":                        "squashing an image is not supported",
		"version=2&remote=upload-request": "a build context in a second request is not supported",
		"version=2&remote=client-session": "remote=client-session needs a session",
		"version=2&outputs=[{},{}]":       "multiple outputs not supported",
		"version=x":                       `invalid version "x"`,
		"outputs=x":                       "invalid outputs specified",
		"securityopt=x":                   "security options are not supported",
		"isolation=x":                     `unsupported isolation: "x"`,
		"t=UPPER":                         "invalid reference format",
		"buildargs=7":                     "error reading build args: buildargs",
		"shmsize=x":                       `invalid shmsize "x"`,
		"platform=a/b/c/d/e":              "",
	} {
		w := request(t, newBuildHandler(&apitest.Builder{}), "POST", "/build?"+query, "application/x-tar", "x")
		if got := errorMessage(t, w); w.Code/100 == 2 || !strings.Contains(got, want) {
			t.Errorf("%s: %d %s", query, w.Code, got)
		}
	}
}

// TestCancelBuild cancels a build by its client-chosen ID.
func TestCancelBuild(t *testing.T) {
	c, ctx := newClient(t, newBuildHandler(&apitest.Builder{Blocks: true}))
	res, err := c.ImageBuild(ctx, strings.NewReader("x"), client.ImageBuildOptions{BuildID: "mine"})
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()

	if _, err := c.BuildCancel(ctx, "mine", client.BuildCancelOptions{}); err != nil {
		t.Fatal(err)
	}

	out, err := io.ReadAll(res.Body)
	if err != nil || !bytes.Contains(out, []byte("context canceled")) {
		t.Errorf("the build ended with %s, %v", out, err)
	}
}

// TestBuildCache inspects and prunes the build cache.
func TestBuildCache(t *testing.T) {
	b := &apitest.Builder{
		Cache: []build.CacheRecord{{ID: "a", Size: 5, InUse: true}, {ID: "b", Size: 7},
			{ID: "c", Size: 100, Shared: true}},
	}
	c, ctx := newClient(t, newBuildHandler(b))
	du, err := c.DiskUsage(ctx, client.DiskUsageOptions{BuildCache: true, Verbose: true})
	if err != nil {
		t.Fatal(err)
	}

	u := du.BuildCache
	if u.TotalSize != 12 || u.Reclaimable != 7 || u.TotalCount != 3 || u.ActiveCount != 1 || len(u.Items) != 3 {
		t.Errorf("usage: %+v", u)
	}

	report, err := c.BuildCachePrune(ctx, client.BuildCachePruneOptions{
		All:           true,
		ReservedSpace: 9,
		Filters:       client.Filters{}.Add("until", "24h").Add("type", "regular"),
	})
	if err != nil || report.Report.SpaceReclaimed != 7 {
		t.Errorf("prune: %+v, %v", report, err)
	}

	p := b.Pruned
	if !p.All || p.Reserved != 9 || p.Unused.Round(time.Minute) != 24*time.Hour || len(p.Filters) != 1 ||
		p.Filters[0] != "type==regular" {
		t.Errorf("pruned: %+v", p)
	}

	if w := request(t, newBuildHandler(b), "POST", `/build/prune?filters={"colour":["red"]}`, "", ""); w.Code != 400 ||
		errorMessage(t, w) != "invalid filter 'colour'" {
		t.Errorf("an unknown filter: %d %s", w.Code, w.Body)
	}
}

// TestBuildConnections upgrades connections as buildx does to reach BuildKit.
func TestBuildConnections(t *testing.T) {
	b := &apitest.Builder{}
	c, ctx := newClient(t, newBuildHandler(b))
	for _, path := range []string{"/grpc", "/session"} {
		conn, err := c.DialHijack(ctx, path, "h2c", map[string][]string{"X-Docker-Expose-Session-Uuid": {"me"}})
		if err != nil {
			t.Fatalf("%s: %v", path, err)
		}

		got := make([]byte, 5)
		if _, err := io.WriteString(conn, "hello"); err != nil {
			t.Fatal(err)
		}

		if _, err := io.ReadFull(conn, got); err != nil || string(got) != "hello" {
			t.Errorf("%s: %q, %v", path, got, err)
		}

		conn.Close()
	}

	if got := http.Header(b.Session).Get("X-Docker-Expose-Session-Uuid"); got != "me" {
		t.Errorf("session header = %q", got)
	}

	if w := request(t, newBuildHandler(b), "POST", "/grpc", "", ""); w.Code != 400 {
		t.Errorf("without an upgrade: %d %s", w.Code, w.Body)
	}
}

// failingBuilder fails before it reads the build's context.
type failingBuilder struct{ apitest.Builder }

func (*failingBuilder) Build(context.Context, io.Reader, engine.BuildOptions, io.Writer) (string, error) {
	return "", errors.New("BuildKit cannot start")
}

func TestABuildThatFailsEarlyEndsItsConnection(t *testing.T) {
	server := httptest.NewServer(newBuildHandler(&failingBuilder{}))
	defer server.Close()

	resp, err := server.Client().Post(server.URL+"/build", "application/x-tar", strings.NewReader("unread"))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if err != nil || !strings.Contains(string(body), "BuildKit cannot start") || !resp.Close {
		t.Errorf("got %s, the error %v and Close: %t; want the cause, and no reuse", body, err, resp.Close)
	}
}
