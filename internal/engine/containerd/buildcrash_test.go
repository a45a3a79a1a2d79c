//go:build !race

package containerd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cgi"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	controlapi "github.com/moby/buildkit/api/services/control"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/builder"
)

// BuildKit 0.33 panicked over these. A device is optional unless the step says otherwise.
func TestBuildWithUnknownDevice(t *testing.T) {
	for option, want := range map[string]string{"": "<nil>", ",required": "device support is disabled"} {
		files := map[string]string{"Dockerfile": "FROM busybox:test\nRUN --device=nvidia.com/gpu=all" + option + " true"}
		_, _, err := sharedFixture(t).build(t, engine.BuildOptions{}, files)
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: got %v, want %s", option, err, want)
		}
	}
}

// buildKitProcesses returns the IDs of this process's children that run BuildKit on the cache in root.
func buildKitProcesses(root string) (pids []int) {
	for _, dir := range must(filepath.Glob("/proc/[0-9]*")) {
		text, _ := os.ReadFile(dir + "/status") // it may have ended
		isChild := strings.Contains(string(text), fmt.Sprintf("\nPPid:\t%d\n", os.Getpid()))
		isBuildKit := strings.HasPrefix(string(text), "Name:\tshoal-buildkit\n")
		if isChild && isBuildKit && unix.Access(dir+"/root"+root, unix.F_OK) == nil {
			pids = append(pids, must(strconv.Atoi(filepath.Base(dir))))
		}
	}

	return pids
}

// findBuildKit returns the process ID of the shared fixture's BuildKit.
func findBuildKit(t *testing.T) int {
	pids := buildKitProcesses(sharedFixture(t).engine.cfg.Root + "/build")
	if len(pids) == 0 {
		t.Fatal("BuildKit has no process")
	}
	return pids[0]
}

func TestIdleBuildKitEndsAndKeepsItsCache(t *testing.T) {
	cfg := sharedFixture(t).engine.builderConfig(filepath.Join(t.TempDir(), "idle"))
	cfg.IdleTimeout = time.Millisecond
	b := builder.New(t.Context(), cfg)
	defer b.Close()

	for _, wantRun := range []bool{true, false} {
		// The last step fails, so that no image stays.
		var out strings.Builder
		files := map[string]string{"Dockerfile": "FROM busybox:test\nRUN echo ran-$((6*7)) | tee /file\nRUN exit 3"}
		_, err := b.Build(t.Context(), buildContext(t, files), engine.BuildOptions{}, &out)
		if ran := strings.Contains(out.String(), "ran-42"); ran != wantRun || !strings.Contains(fmt.Sprint(err), "exit 3") {
			t.Errorf("the first step ran: %v, want %v; %v\n%s", ran, wantRun, err, &out)
		}

		if !poll(time.Minute, func() bool { return len(buildKitProcesses(cfg.Root)) == 0 }) {
			t.Fatal("BuildKit still runs")
		}
		if len(must(b.BuildCache(t.Context()))) == 0 {
			t.Error("the cache is listed as empty")
		}
	}

	if report := must(b.PruneBuildCache(t.Context(), engine.PruneBuildOptions{All: true})); report.SpaceReclaimed == 0 {
		t.Error("a prune frees nothing")
	}
}

func TestBuildKitsProgramIsMissingAndThenReplaced(t *testing.T) {
	cfg := sharedFixture(t).engine.builderConfig(filepath.Join(t.TempDir(), "replaced"))
	installed := cfg.Program
	cfg.Program = filepath.Join(t.TempDir(), "shoal-buildkit")
	cfg.IdleTimeout = time.Millisecond
	b := builder.New(t.Context(), cfg)
	defer b.Close()

	wantBuildError := func(want string) {
		t.Helper()
		files := map[string]string{"Dockerfile": "FROM busybox:test\nRUN exit 3"}
		_, err := b.Build(t.Context(), buildContext(t, files), engine.BuildOptions{}, io.Discard)
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Fatalf("got %v, want %q", err, want)
		}
		if !poll(time.Minute, func() bool { return len(buildKitProcesses(cfg.Root)) == 0 }) {
			t.Fatal("BuildKit still runs")
		}
	}

	replaceProgram := func(target string) {
		t.Helper()
		if err := errors.Join(os.RemoveAll(cfg.Program), os.Symlink(target, cfg.Program)); err != nil {
			t.Fatal(err)
		}
	}

	wantBuildError("no such file or directory; install shoal-buildkit beside shoald")
	replaceProgram("/etc/passwd")
	wantBuildError("permission denied; install shoal-buildkit beside shoald")
	replaceProgram("/bin/false")
	wantBuildError("has crashed or hung (see the daemon's log); install shoal-buildkit beside shoald")
	replaceProgram(installed)
	wantBuildError("exit 3")

	// An upgrade replaces the file while the daemon runs.
	replaceProgram("/bin/false")
	wantBuildError("exit 3")
}

func TestBuildKitsCrashFailsOnlyTheRunningBuild(t *testing.T) {
	fx := sharedFixture(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	// start returns once the build has printed something, or waits for its turn.
	start := func(step string) <-chan error {
		ended := make(chan error, 1)
		starting, begin := context.WithCancel(ctx)
		capped := &engine.CappedBuild{Title: step, Dockerfile: "FROM busybox:test\nRUN " + step}
		capped.Secrets = map[string][]byte{"key": []byte("-")}
		capped.OnProgress = func(p engine.BuildProgress) {
			if p.Output != "" || p.WaitsFor != "" {
				begin()
			}
		}

		go func() {
			defer begin()
			_, err := fx.engine.Builder().Build(ctx, nil, engine.BuildOptions{Capped: capped}, io.Discard)
			ended <- err
		}()
		<-starting.Done()
		return ended
	}

	running, waiting := start("--mount=type=secret,id=key echo begun; sleep 8765"), start("exit 3")
	if err := syscall.Kill(findBuildKit(t), syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}

	if err := <-running; !strings.Contains(fmt.Sprint(err), "BuildKit has crashed (signal: killed)") {
		t.Errorf("the running build: got %v, want the crash", err)
	}
	if left := fx.processes("8765"); len(left) > 0 {
		t.Errorf("its step still runs as %v", left)
	}
	if err := <-waiting; fmt.Sprint(err) != "exit code 3" {
		t.Errorf("the waiting build: got %v, want its step's exit code", err)
	}

	for mount := range strings.Lines(string(must(os.ReadFile("/proc/self/mountinfo")))) {
		if strings.Contains(mount, fx.engine.cfg.Root+"/build/") {
			t.Errorf("left mounted: %s", mount)
		}
	}

	_, out, err := fx.build(t, engine.BuildOptions{}, map[string]string{"Dockerfile": "FROM busybox:test\nRUN true"})
	if err != nil {
		t.Errorf("the next build: %v\n%s", err, out)
	}
}

func TestBuildKitSeesOnlyWhatBuildsNeed(t *testing.T) {
	fx := sharedFixture(t)
	files := map[string]string{"Dockerfile": "FROM busybox:test\nRUN true"}
	if _, out, err := fx.build(t, engine.BuildOptions{}, files); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	cfg := fx.engine.cfg
	root := fmt.Sprintf("/proc/%d/root", findBuildKit(t))
	for _, dir := range []string{cfg.Root, cfg.Root + "/containerd", cfg.State, t.TempDir()} {
		marker := filepath.Join(dir, "marker")
		if err := os.WriteFile(marker, nil, 0o644); err != nil {
			t.Fatal(err)
		}
		defer os.Remove(marker)

		for _, view := range append(must(filepath.Glob(root+"/proc/[0-9]*/root")), root) {
			if _, err := os.Stat(view + marker); err == nil {
				t.Errorf("BuildKit sees %s through %s", marker, view)
			}
		}
	}

	for path, want := range map[string]error{
		"/":                             syscall.EROFS,
		"/etc/hosts":                    syscall.EROFS,
		"/etc/shadow":                   syscall.ENOENT,
		"/proc/sys/kernel/core_pattern": syscall.EROFS,
		"/runtime":                      syscall.EROFS,
		"/sys/kernel":                   syscall.EROFS,
		"/usr/bin":                      syscall.EROFS,
		cfg.Root:                        syscall.EROFS,
		cfg.Root + "/build":             nil,
	} {
		if got := unix.Access(root+path, unix.W_OK); !errors.Is(got, want) {
			t.Errorf("write access to %s: got %v, want %v", path, got, want)
		}
	}
}

// BuildKit runs the host's git, with the helpers and libraries that it needs.
func TestBuildAddsAGitRepository(t *testing.T) {
	dir := t.TempDir()
	create := exec.Command("sh", "-ec", `git init -q app.git; cd app.git; echo from git >file; git add file
		git -c user.name=a -c user.email=a@example.test commit -qm first`)
	create.Dir = dir
	if out, err := create.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	server := httptest.NewServer(&cgi.Handler{
		Path: must(exec.LookPath("git")),
		Args: []string{"http-backend"},
		Env:  []string{"GIT_PROJECT_ROOT=" + dir, "GIT_HTTP_EXPORT_ALL=1"},
	})
	defer server.Close()

	files := map[string]string{"Dockerfile": "FROM busybox:test\nADD " + server.URL + "/app.git /\nRUN cat /file"}
	_, out, err := sharedFixture(t).build(t, engine.BuildOptions{}, files)
	if err != nil || !strings.Contains(out, "from git") {
		t.Errorf("got %v, want the repository's file in\n%s", err, out)
	}
}

func TestBuildWithBrokenUpload(t *testing.T) {
	whole := buildContext(t, map[string]string{"Dockerfile": "FROM busybox:test"})
	upload := io.MultiReader(whole, iotest.ErrReader(errors.New("the line broke")))
	_, err := sharedFixture(t).engine.Builder().Build(t.Context(), upload, engine.BuildOptions{}, io.Discard)
	if !strings.Contains(fmt.Sprint(err), "the line broke") {
		t.Errorf("got %v, want the upload's error", err)
	}
}

func TestBuildKitsAPIIsPassedOn(t *testing.T) {
	b := sharedFixture(t).engine.Builder()
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = b.ServeGRPC(w, r) // the call fails
	}))
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	defer server.Close()

	for name, dial := range map[string]func(context.Context, string) (net.Conn, error){
		"as requests": func(_ context.Context, addr string) (net.Conn, error) { return net.Dial("tcp", addr) },
		"as a connection": func(context.Context, string) (net.Conn, error) {
			ours, theirs := net.Pipe()
			go func() { _ = b.ServeBuildKit(t.Context(), theirs) }() // the call fails
			return ours, nil
		},
	} {
		conn := must(grpc.NewClient("passthrough:///"+server.Listener.Addr().String(),
			grpc.WithContextDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials())))
		defer conn.Close()

		workers, err := controlapi.NewControlClient(conn).ListWorkers(t.Context(), &controlapi.ListWorkersRequest{})
		if err != nil || len(workers.Record) != 1 {
			t.Errorf("%s: got %v, %v; want one worker", name, workers, err)
		}

		// Such an answer has only trailers.
		if err := conn.Invoke(t.Context(), "/no.Such/Call", workers, workers); status.Code(err) != codes.Unimplemented {
			t.Errorf("%s: got %v, want an unknown call refused", name, err)
		}
	}
}
