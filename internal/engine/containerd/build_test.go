//go:build !race

// BuildKit has its own data races, such as concurrent writes of the same value.

package containerd

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/builder"
)

// buildContext returns a tar archive of files. A name that starts with @ is a symlink, and its content the target.
func buildContext(t *testing.T, files map[string]string) io.Reader {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	names := make([]string, 0, len(files))
	for n := range files {
		names = append(names, n)
	}

	slices.Sort(names) // links first
	for _, n := range names {
		h := &tar.Header{
			Name:     n,
			Mode:     0o644,
			Size:     int64(len(files[n])),
			Typeflag: tar.TypeReg,
		}
		if link, ok := strings.CutPrefix(n, "@"); ok {
			h = &tar.Header{
				Name:     link,
				Linkname: files[n],
				Typeflag: tar.TypeSymlink,
				Mode:     0o777,
			}
		}

		if err := w.WriteHeader(h); err != nil {
			t.Fatal(err)
		}

		if h.Typeflag == tar.TypeReg {
			if _, err := io.WriteString(w, files[n]); err != nil {
				t.Fatal(err)
			}
		}
	}

	if err := w.Close(); err != nil {
		t.Fatal(err)
	}

	return &b
}

// build builds an image. The image and the build cache are removed after the test.
func (fx *fixture) build(t *testing.T, o engine.BuildOptions, files map[string]string) (id, output string, err error) {
	t.Helper()
	t.Cleanup(func() {
		ctx := context.Background()
		for _, n := range o.Names {
			_, _ = fx.engine.RemoveImage(ctx, n, true) // the build may have failed
		}

		if _, err := fx.engine.PruneImages(ctx, map[string][]string{"dangling": {"true"}}); err != nil {
			t.Error(err)
		}

		if _, err := fx.engine.Builder().PruneBuildCache(ctx, engine.PruneBuildOptions{All: true}); err != nil {
			t.Error(err)
		}
	})

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var out bytes.Buffer
	id, err = fx.engine.Builder().Build(ctx, buildContext(t, files), o, &out)
	return id, out.String(), err
}

// TestBuild runs a multi-stage build on a local image, runs the result and rebuilds it.
func TestBuild(t *testing.T) {
	fx := sharedFixture(t)
	files := map[string]string{"Dockerfile": `FROM busybox:test AS first
ARG COLOR=none
RUN echo $COLOR > /color && ls /sys/class/net | grep -v lo > /net; id -u > /user
FROM busybox:test
COPY --from=first /color /net /user /from/
COPY page /page
ENV PLACE=here
CMD cat /from/color /from/user /page; echo $PLACE
`, "page": "a page\n"}
	red := "red"
	o := engine.BuildOptions{
		Names:  []string{"built:1", "built"},
		Args:   map[string]*string{"COLOR": &red},
		Labels: map[string]string{"made": "here"},
	}

	id, output, err := fx.build(t, o, files)
	if err != nil {
		t.Fatalf("%v\n%s", err, output)
	}

	i, err := fx.engine.InspectImage(t.Context(), "built:1", nil)
	if err != nil || i.ID != id || i.Config.Labels["made"] != "here" ||
		!slices.Equal(i.RepoTags, []string{"built:1", "built:latest"}) {
		t.Errorf("inspect: %+v, %v; want %s", i, err, id)
	}

	code, out := fx.runToExit(t, engine.Spec{Config: &container.Config{Image: "built"}})
	if code != 0 || out != "red\n0\na page\nhere\n" {
		t.Errorf("output %q, exit code %d", out, code)
	}

	if _, output, err = fx.build(t, o, files); err != nil || strings.Count(output, " CACHED") < 3 {
		t.Errorf("again: %v\n%s", err, output)
	}

	files["page"] = "another\n"
	next, _, err := fx.build(t, o, files)
	if err != nil || next == id {
		t.Fatalf("rebuild with a changed file: %s, %v; want a new image", next, err)
	}

	// The previous image is kept as dangling.
	if i, err := fx.engine.InspectImage(t.Context(), id, nil); err != nil || len(i.RepoTags) != 0 {
		t.Errorf("previous image: %+v, %v", i, err)
	}

	cache, err := fx.engine.Builder().BuildCache(t.Context())
	if err != nil || len(cache) == 0 {
		t.Errorf("the cache: %v, %v", cache, err)
	}
}

// A failed build reports its cause.
func TestBuildFailures(t *testing.T) {
	fx := sharedFixture(t)
	for name, c := range map[string]struct {
		o     engine.BuildOptions
		files map[string]string
		want  string
	}{
		"a command that fails": {engine.BuildOptions{},
			map[string]string{"Dockerfile": "FROM busybox:test\nRUN exit 3\n"},
			`process "/bin/sh -c exit 3" did not complete successfully: exit code: 3`},
		"no Dockerfile": {engine.BuildOptions{}, map[string]string{"x": "y"},
			"failed to read dockerfile: open Dockerfile: no such file or directory"},
		"an unknown instruction": {engine.BuildOptions{}, map[string]string{"Dockerfile": "FROM busybox:test\nJUMP\n"},
			"unknown instruction: JUMP"},
		"invalid name": {engine.BuildOptions{Names: []string{"A B"}},
			map[string]string{"Dockerfile": "FROM scratch"}, "invalid reference format"},
		"unknown stage": {engine.BuildOptions{Target: "x"},
			map[string]string{"Dockerfile": "FROM busybox:test\n"}, `target stage "x" could not be found`},
		"custom network": {engine.BuildOptions{Network: "mine"},
			map[string]string{"Dockerfile": "FROM busybox:test\n"}, `network mode "mine" not supported by a build`},
		"missing image": {engine.BuildOptions{}, map[string]string{"Dockerfile": "FROM " + fx.registry + "/nobody:1\n"},
			fx.registry + "/nobody:1: not found"},
	} {
		t.Run(name, func(t *testing.T) {
			id, output, err := fx.build(t, c.o, c.files)
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("built %s, %v; want %s\n%s", id, err, c.want, output)
			}
		})
	}
}

// TestBuildCannotEscape sends contexts that try to write outside of their root.
func TestBuildCannotEscape(t *testing.T) {
	fx := sharedFixture(t)
	outside := filepath.Join(t.TempDir(), "outside")
	if err := os.Mkdir(outside, 0o755); err != nil {
		t.Fatal(err)
	}

	const dockerfile = "FROM busybox:test\nCOPY . /all\n"
	for name, files := range map[string]map[string]string{
		"by dots":   {"Dockerfile": dockerfile, "../../../../../../../.." + outside + "/x": "x"},
		"by a link": {"Dockerfile": dockerfile, "@link": outside, "link/x": "x"},
	} {
		t.Run(name, func(t *testing.T) {
			_, _, err := fx.build(t, engine.BuildOptions{}, files) // may fail or succeed
			if left, rerr := os.ReadDir(outside); rerr != nil || len(left) > 0 {
				t.Errorf("%v was written, %v; the build ended with %v", left, rerr, err)
			}
		})
	}
}

// Canceling a build kills its running step.
func TestBuildIsCancelled(t *testing.T) {
	fx := sharedFixture(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	out, report := io.Pipe()
	go func() {
		buf := make([]byte, 4096)
		var all []byte
		for {
			n, err := out.Read(buf)
			if all = append(all, buf[:n]...); bytes.Contains(all, []byte("it runs\n")) {
				cancel()
			}
			if err != nil {
				return
			}
		}
	}()
	_, err := fx.engine.Builder().Build(ctx,
		buildContext(t, map[string]string{"Dockerfile": "FROM busybox:test\nRUN echo it runs; sleep 1000\n"}),
		engine.BuildOptions{}, report)
	report.Close()
	if ctx.Err() == nil || err == nil {
		t.Fatalf("the build ended with %v before it was cancelled", err)
	}

	if !poll(time.Minute, func() bool { return len(fx.processes("sleep\x001000")) == 0 }) {
		t.Error("the build step is still running after cancellation")
	}
}

// A new builder kills the steps that a crashed daemon left running.
func TestBuildsCutOff(t *testing.T) {
	fx := sharedFixture(t)
	cfg := fx.engine.builderConfig(filepath.Join(t.TempDir(), "cut"))
	first := builder.New(t.Context(), cfg)
	ended := make(chan error, 1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		_, err := first.Build(ctx, buildContext(t, map[string]string{
			"Dockerfile": "FROM busybox:test\nRUN sleep 4321\n",
		}), engine.BuildOptions{}, io.Discard)
		ended <- err
	}()
	runs := func() bool { return len(fx.processes("sleep\x004321")) > 0 }
	if !poll(time.Minute, runs) {
		t.Fatal("the build step did not start")
	}

	builder.New(t.Context(), cfg)
	if !poll(time.Minute, func() bool { return !runs() }) {
		t.Error("the orphaned build step is still running")
		cancel()
	}

	if err := <-ended; err == nil {
		t.Error("a build whose step was killed succeeds")
	}

	if _, err := first.PruneBuildCache(t.Context(), engine.PruneBuildOptions{All: true}); err != nil {
		t.Error(err)
	}

	first.Close()
	if left, err := filepath.Glob(filepath.Join(cfg.Root, "steps", "*", "config.json")); err != nil || len(left) > 0 {
		t.Errorf("left: %v, %v", left, err)
	}
}

// BuildKit fails to start while cache.db is a dangling symlink. A retry must not block on files that the first
// attempt left open.
func TestBuildKitCannotStart(t *testing.T) {
	fx := sharedFixture(t)
	root := filepath.Join(t.TempDir(), "broken")
	invalid := filepath.Join(root, "cache.db")
	if err := errors.Join(os.MkdirAll(root, 0o700), os.Symlink("/nowhere/cache.db", invalid)); err != nil {
		t.Fatal(err)
	}

	b := builder.New(t.Context(), fx.engine.builderConfig(root))
	if _, err := b.BuildCache(t.Context()); err == nil || !strings.Contains(err.Error(), root+", can be removed") {
		t.Errorf("BuildCache: %v; want an error that names the cache directory", err)
	}

	if err := os.Remove(invalid); err != nil {
		t.Fatal(err)
	}

	done := make(chan error, 1)
	go func() {
		_, err := b.BuildCache(t.Context())
		b.Close()
		done <- err
	}()
	select {
	case err := <-done:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(20 * time.Second):
		t.Error("the second start of BuildKit deadlocked")
	}
}

// host-gateway resolves in builds, and in containers without a gateway of their own.
func TestHostGateway(t *testing.T) {
	fx := sharedFixture(t)
	hosts := []string{"me:host-gateway"}
	want := must(fx.engine.cfg.Sandboxes.FindNetwork("bridge")).IPAM.Config[0].Gateway.String() + "\tme"

	_, out, err := fx.build(t, engine.BuildOptions{Hosts: hosts},
		map[string]string{"Dockerfile": "FROM busybox:test\nRUN cat /etc/hosts"})
	if err != nil || !strings.Contains(out, want) {
		t.Errorf("build: %v; want %q in\n%s", err, want, out)
	}

	_, out = fx.runToExit(t, engine.Spec{
		Config:     &container.Config{Cmd: []string{"cat", "/etc/hosts"}},
		HostConfig: &container.HostConfig{NetworkMode: "none", ExtraHosts: hosts},
	})
	if !strings.Contains(out, want) {
		t.Errorf("container: want %q in\n%s", want, out)
	}
}

// Only an error without any output can be an HTTP error.
func TestABadDockerfileFailsWithoutOutput(t *testing.T) {
	fx := sharedFixture(t)
	for _, text := range []string{"", "# nothing", "FORM busybox:test"} {
		_, out, err := fx.build(t, engine.BuildOptions{}, map[string]string{"Dockerfile": text})
		if err == nil || out != "" {
			t.Errorf("%q: got %v and the output %q, want only an error", text, err, out)
		}
	}
}

func TestBuildStepsGetTheDaemonsDNS(t *testing.T) {
	cfg := sharedFixture(t).engine.builderConfig(filepath.Join(t.TempDir(), "dns"))
	cfg.Defaults = &container.HostConfig{DNS: []netip.Addr{netip.MustParseAddr("192.0.2.7")}}
	b := builder.New(t.Context(), cfg)
	defer b.Close()

	// The step fails, so that no image stays.
	var out bytes.Buffer
	files := map[string]string{"Dockerfile": "FROM busybox:test\nRUN cat /etc/resolv.conf && false"}
	_, err := b.Build(t.Context(), buildContext(t, files), engine.BuildOptions{}, &out)
	if !strings.Contains(out.String(), "nameserver 192.0.2.7") {
		t.Errorf("got %v and\n%s", err, &out)
	}
	must(b.PruneBuildCache(t.Context(), engine.PruneBuildOptions{All: true}))
}
