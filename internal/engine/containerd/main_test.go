package containerd

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	ggcr "github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/liblog"
	"shoal.dev/shoal/internal/engine/enginetest"
	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/network/dnsprocess"
	netfake "shoal.dev/shoal/internal/network/fake"
	"shoal.dev/shoal/test/need"
)

// cgroupParent returns the parent cgroup for the engine in dir. cleanUp removes it.
func cgroupParent(dir string) string { return "/" + filepath.Base(dir) }

// fixture is the engine and registry that the tests share. There is one per process, because containerd's plugin
// registry and configuration are global.
type fixture struct {
	dir        string
	engine     *Engine
	registry   string // host:port
	once       sync.Once
	skipReason string
	startErr   error
	stop       func()
	hostNS     string // target of /proc/self/ns/net at startup
}

var shared fixture

func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == dnsprocess.Arg {
		if err := dnsprocess.Run(); err != nil {
			panic(err)
		}
		return
	}

	if mode := os.Getenv("SHOAL_ENGINE_TEST"); mode != "" {
		switch {
		case mode == "full":
			runFullDiskDaemon()
		case strings.HasPrefix(mode, "policy"):
			runPolicyDaemon(mode)
		case strings.HasPrefix(mode, "health"):
			runHealthDaemon(mode)
		default:
			runKillDaemon(mode)
		}

		return
	}

	// Read this now: a test may later move the main thread to another netns.
	shared.hostNS, _ = os.Readlink("/proc/self/ns/net")
	code := m.Run()
	if shared.stop != nil {
		shared.stop()
	}

	os.Exit(code)
}

// testRunc is the release's runc if `make programs` has built it, and otherwise the host's.
var testRunc = func() string {
	bin, _ := filepath.Abs("../../../bin")
	program, _ := release.Runc.FindIn(bin)
	return program
}()

// skipReason returns why real containers cannot run here, or "".
func skipReason() string {
	for _, p := range []string{testRunc, "/bin/busybox"} {
		if _, err := exec.LookPath(p); err != nil {
			return p + " is not installed"
		}
	}

	return ""
}

// sharedFixture returns the fixture and starts it on first use.
func sharedFixture(t testing.TB) *fixture {
	t.Helper()
	need.Root(t)

	shared.once.Do(func() {
		if shared.skipReason = skipReason(); shared.skipReason == "" {
			shared.stop, shared.startErr = shared.start()
		}
	})
	if shared.skipReason != "" {
		need.Missing(t, "%s", shared.skipReason)
	}

	if shared.startErr != nil {
		t.Fatal(shared.startErr)
	}

	return &shared
}

func testConfig(dir string) Config {
	cfg := Config{
		Root:              filepath.Join(dir, "root"),
		State:             filepath.Join(dir, "st"),
		Namespace:         "shoalt-engine",
		ShimPath:          filepath.Join(dir, "shim"),
		BuildKit:          filepath.Join(dir, "buildkit"),
		InitPath:          filepath.Join(dir, "init"),
		ContainersPerShim: maxContainersPerShim,
		Runtime:           testRunc,
		DefaultRuntime:    os.Getenv("SHOAL_TEST_RUNTIME"),
		CgroupParent:      cgroupParent(dir),
		Socket:            filepath.Join(dir, "api.sock"),
		ToolsSocket:       filepath.Join(dir, "tools.sock"),
		Sandboxes:         &testNet{dir: filepath.Join(dir, "netns")},
		Log:               slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
	}
	cfg.ChooseRuntime()
	return cfg
}

// start builds the engine's programs, starts an engine and a registry, and loads busybox:test. stop is valid even
// after an error.
func (fx *fixture) start() (stop func(), err error) {
	var undo []func()
	stop = func() {
		for i := len(undo) - 1; i >= 0; i-- {
			undo[i]()
		}
	}
	if fx.dir, err = os.MkdirTemp("/tmp", "shoalt-e-"); err != nil {
		return stop, err
	}

	undo = append(undo, func() { cleanUp(fx.dir) })
	programs := map[string]string{"shim": "containerd-shim-shoal-v1", "init": "shoal-init", "buildkit": "shoal-buildkit"}
	for file, program := range programs {
		build := exec.Command("go", "build", "-ldflags", "-s -w", "-o", filepath.Join(fx.dir, file),
			"shoal.dev/shoal/cmd/"+program)
		build.Env = append(os.Environ(), "CGO_ENABLED=0")
		if out, err := build.CombinedOutput(); err != nil {
			return stop, fmt.Errorf("build %s: %w\n%s", program, err, out)
		}
	}

	liblog.Redirect(slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})))
	ctx, cancel := context.WithCancel(context.Background())
	if fx.engine, err = Open(ctx, testConfig(fx.dir)); err != nil {
		cancel()
		return stop, err
	}

	done := make(chan error, 1)
	go func() { done <- fx.engine.Run(ctx) }()
	undo = append(undo, func() {
		cancel()
		if err := <-done; err != nil {
			fmt.Fprintln(os.Stderr, "engine:", err)
		}
	})

	srv := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	undo = append(undo, srv.Close)
	fx.registry = srv.Listener.Addr().String()
	img, err := busybox("local")
	if err != nil {
		return stop, err
	}

	names, err := fx.engine.Load(ctx, dockerArchive("busybox:test", img))
	if err != nil || len(names) != 1 || names[0] != "busybox:test" {
		return stop, fmt.Errorf("load: %q, %w", names, err)
	}

	return stop, nil
}

// killAndUnmount kills all processes and removes all mounts of the engine in dir.
func killAndUnmount(dir string) {
	pids := func() (list []int) {
		procs, _ := filepath.Glob("/proc/[0-9]*")
		for _, p := range procs {
			pid, _ := strconv.Atoi(filepath.Base(p))
			exe, _ := os.Readlink(filepath.Join(p, "exe"))
			cg, _ := os.ReadFile(filepath.Join(p, "cgroup"))
			if strings.HasPrefix(exe, dir+"/") || strings.Contains(string(cg), ":"+cgroupParent(dir)+"/") {
				list = append(list, pid)
			}
		}

		return list
	}
	poll(10*time.Second, func() bool {
		list := pids()
		for _, pid := range list {
			_ = unix.Kill(pid, unix.SIGKILL)
		}

		return len(list) == 0
	})

	mounts, _ := os.ReadFile("/proc/self/mounts")
	lines := strings.Split(string(mounts), "\n")
	for i := len(lines) - 1; i >= 0; i-- {
		if f := strings.Fields(lines[i]); len(f) > 1 && strings.HasPrefix(f[1], dir+"/") {
			_ = unix.Unmount(f[1], unix.MNT_DETACH)
		}
	}
}

// cleanUp removes all processes, mounts, cgroups and files of the engine in dir.
func cleanUp(dir string) {
	killAndUnmount(dir)
	removed := poll(10*time.Second, func() bool { // a killed process takes a moment to leave its cgroup
		left := listCgroups(dir)
		for _, cgroup := range slices.Backward(left) {
			_ = os.Remove(cgroup)
		}

		return len(left) == 0
	})
	if !removed {
		fmt.Fprintln(os.Stderr, "clean up: cannot remove", listCgroups(dir))
	}

	if err := os.RemoveAll(dir); err != nil {
		fmt.Fprintln(os.Stderr, "clean up:", err)
	}
}

// listCgroups returns the cgroups of the engine in dir, parents first.
func listCgroups(dir string) (list []string) {
	roots, _ := filepath.Glob("/sys/fs/cgroup/*" + cgroupParent(dir)) // cgroup v1
	for _, root := range append(roots, "/sys/fs/cgroup"+cgroupParent(dir)) {
		_ = filepath.WalkDir(root, func(path string, d os.DirEntry, err error) error {
			if err == nil && d.IsDir() {
				list = append(list, path)
			}
			return nil
		})
	}

	return list
}

// poll reports whether done returns true within limit.
func poll(limit time.Duration, done func() bool) bool {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	end := time.NewTimer(limit)
	defer end.Stop()
	for !done() {
		select {
		case <-tick.C:
		case <-end.C:
			return false
		}
	}

	return true
}

// testNet is a fake network whose sandboxes have real but empty network namespaces.
type testNet struct {
	netfake.Network
	dir   string
	mu    sync.Mutex
	calls []string // "attach ID ADDR" and "detach ID"
}

func (n *testNet) Attach(ctx context.Context, id string, a engine.Attachment) (engine.Sandbox, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.calls = append(n.calls, fmt.Sprintf("attach %s %s", id, a.Ingress))
	path := filepath.Join(n.dir, id)
	for _, p := range a.Ports {
		if p.First == enginetest.TakenPort {
			return engine.Sandbox{}, errdefs.ErrConflict.WithMessage("Bind for 0.0.0.0:666 failed: port is already allocated")
		}
	}

	sb, err := n.Network.Attach(ctx, id, a)
	if err != nil {
		return sb, err
	}

	sb.NetNS = path
	if _, err := os.Stat(path); err == nil {
		return sb, nil
	}

	if err := os.MkdirAll(n.dir, 0o700); err != nil {
		return sb, err
	}

	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return sb, err
	}

	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread is discarded
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			done <- err
			return
		}

		done <- unix.Mount(fmt.Sprintf("/proc/self/task/%d/ns/net", unix.Gettid()), path, "", unix.MS_BIND, "")
	}()
	return sb, <-done
}

func (n *testNet) Detach(ctx context.Context, id string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if err := n.Network.Detach(ctx, id); err != nil {
		return err
	}

	path := filepath.Join(n.dir, id)
	if err := unix.Unmount(path, unix.MNT_DETACH); err != nil {
		return nil
	}

	n.calls = append(n.calls, "detach "+id)
	return os.Remove(path)
}

// busybox builds an image from the host's static busybox. Images of different marks have different digests.
func busybox(mark string) (v1.Image, error) {
	bin, err := os.ReadFile("/bin/busybox")
	if err != nil {
		return nil, err
	}

	base, err := tarLayer(func(w *tar.Writer) error {
		for _, d := range []string{"bin", "etc", "proc", "sys", "dev", "tmp", "home"} {
			if err := w.WriteHeader(&tar.Header{Name: d + "/", Typeflag: tar.TypeDir, Mode: 0o755}); err != nil {
				return err
			}
		}

		if err := tarFile(w, "bin/busybox", 0o755, bin); err != nil {
			return err
		}

		for _, applet := range []string{"sh", "sleep", "cat", "id", "env", "ls", "hostname",
			"true", "mount", "grep", "dd", "touch", "pwd", "test", "rm"} {
			if err := w.WriteHeader(&tar.Header{
				Name:     "bin/" + applet,
				Typeflag: tar.TypeSymlink,
				Linkname: "busybox",
			}); err != nil {
				return err
			}
		}

		return nil
	})
	if err != nil {
		return nil, err
	}

	top, err := tarLayer(func(w *tar.Writer) error {
		return errors.Join(
			tarFile(w, "etc/passwd", 0o644, []byte("root:x:0:0::/root:/bin/sh\nfish:x:1000:1000::/home:/bin/sh\n")),
			tarFile(w, "etc/group", 0o644, []byte("root:x:0:\nfish:x:1000:\nwater:x:2000:fish\n")),
			tarFile(w, "etc/mark", 0o644, []byte(mark)))
	})
	if err != nil {
		return nil, err
	}

	img := mutate.ConfigMediaType(mutate.MediaType(empty.Image, ggcr.OCIManifestSchema1), ggcr.OCIConfigJSON)
	if img, err = mutate.AppendLayers(img, base, top); err != nil {
		return nil, err
	}

	cf, err := img.ConfigFile()
	if err != nil {
		return nil, err
	}

	cf = cf.DeepCopy()
	cf.Architecture, cf.OS = runtime.GOARCH, "linux"
	cf.Config = v1.Config{
		Cmd:          []string{"sh"},
		Env:          []string{"PATH=/bin", "FROM=image"},
		Labels:       map[string]string{"of": "image"},
		ExposedPorts: map[string]struct{}{"80/tcp": {}},
	}
	return mutate.ConfigFile(img, cf)
}

func tarFile(w *tar.Writer, path string, mode int64, b []byte) error {
	if err := w.WriteHeader(&tar.Header{
		Name:     path,
		Typeflag: tar.TypeReg,
		Mode:     mode,
		Size:     int64(len(b)),
	}); err != nil {
		return err
	}

	_, err := w.Write(b)
	return err
}

func tarLayer(fill func(*tar.Writer) error) (v1.Layer, error) {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	if err := errors.Join(fill(w), w.Close()); err != nil {
		return nil, err
	}
	return tarball.LayerFromOpener(func() (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(b.Bytes())), nil
	},
		tarball.WithMediaType(ggcr.OCILayer))
}

func dockerArchive(ref string, img v1.Image) io.Reader {
	r, w := io.Pipe()
	go func() {
		n, err := name.ParseReference(ref)
		if err == nil {
			err = tarball.Write(n, img, w)
		}

		w.CloseWithError(err)
	}()
	return r
}

// push uploads an image to the fixture's registry and returns its reference.
func (fx *fixture) push(t *testing.T, repo string, img v1.Image) string {
	t.Helper()
	ref, err := name.ParseReference(fx.registry+"/"+repo, name.Insecure)
	if err != nil {
		t.Fatal(err)
	}

	if err := remote.Write(ref, img); err != nil {
		t.Fatal(err)
	}

	return fx.registry + "/" + repo
}

// script translates the steps of package enginetest into a shell command.
func script(steps ...string) []string {
	var b strings.Builder
	if slices.Contains(steps, "sleep") && !slices.Contains(steps, "stubborn") {
		// PID 1 ignores signals for which it has no handler.
		b.WriteString("for s in 1:HUP 2:INT 10:USR1 15:TERM; do trap \"exit $((128 + ${s%:*}))\" ${s#*:}; done\n")
	}

	for _, s := range steps {
		verb, arg, _ := strings.Cut(s, " ")
		switch verb {
		case "print":
			fmt.Fprintf(&b, "echo %s\n", arg)
		case "warn":
			fmt.Fprintf(&b, "echo %s >&2\n", arg)
		case "cat":
			b.WriteString("cat\n")
		case "stubborn":
			b.WriteString("trap '' TERM\n")
		case "exit":
			fmt.Fprintf(&b, "exit %s\n", arg)
		case "sleep":
			if d, err := time.ParseDuration(arg); err == nil {
				fmt.Fprintf(&b, "sleep %.3f\n", d.Seconds())
			} else {
				b.WriteString("while :; do sleep 1000 & wait; done\n")
			}
		}
	}

	return []string{"sh", "-c", b.String()}
}

func must[T any](v T, err error) T {
	if err != nil {
		fmt.Println("ERROR", err)
		os.Exit(3)
	}
	return v
}
