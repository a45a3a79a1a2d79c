package containerd

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/liblog"
)

const (
	dirsPerContainer     = 2 // its own and its snapshot's
	maxCreatesOnFullDisk = 100
)

// fullDiskReport holds the outcome of each operation on a full disk.
type fullDiskReport struct {
	Fill, Create, Start, Load, Remove, Again string
	Before, After                            []string // container and snapshot directories
}

// runFullDiskDaemon is the daemon of TestFullDisk. It runs in a child process.
func runFullDiskDaemon() {
	ctx, cancel := context.WithCancel(context.Background())
	liblog.Redirect(slog.New(slog.DiscardHandler))
	dir := os.Getenv("SHOAL_ENGINE_TEST_DIR")
	e := must(Open(ctx, testConfig(dir)))
	done := make(chan error, 1)
	go func() { done <- e.Run(ctx) }()
	must(e.Load(ctx, dockerArchive("busybox:test", must(busybox("full")))))
	create := func(name string, cmd ...string) (string, error) {
		id, _, err := e.Create(ctx, engine.Spec{
			Name:       name,
			Config:     &container.Config{Image: "busybox:test", Cmd: cmd},
			HostConfig: &container.HostConfig{NetworkMode: "none"},
		})
		return id, err
	}

	run := func(id string) string {
		if err := e.Start(ctx, id); err != nil {
			return err.Error()
		}

		r := <-must(e.Wait(ctx, id, container.WaitConditionNotRunning))
		return fmt.Sprint("exit ", r.ExitCode)
	}

	held := func() []string {
		var list []string
		for _, p := range []string{"root/containers/*",
			"root/containerd/io.containerd.snapshotter.v1.overlayfs/snapshots/*", "st/containerd/*/*/*"} {
			found, _ := filepath.Glob(filepath.Join(dir, p))
			for _, f := range found {
				list = append(list, strings.TrimPrefix(f, dir))
			}
		}

		return list
	}

	text := func(err error) string {
		if err == nil {
			return "done"
		}

		return err.Error()
	}

	waiting := must(create("waiting", "true"))
	filler := must(create("filler", "sh",
		"-c", "dd if=/dev/zero of=/fill bs=64k; dd if=/dev/zero of=/rest bs=1; exit 7"))
	var r fullDiskReport
	r.Fill = run(filler)

	// A new container needs only pages of the databases, which may have a few to spare even on a full disk.
	var err error
	for i := 0; err == nil && i < maxCreatesOnFullDisk; i++ {
		r.Before = held()
		_, err = create(fmt.Sprint("extra-", i), "true")
	}
	r.Create = text(err)
	r.Start = run(waiting)
	_, err = e.Load(ctx, dockerArchive("busybox:more", must(busybox(strings.Repeat("more", 1<<20)))))
	r.Load = text(err)
	r.Remove = text(e.Remove(ctx, filler, false))

	// Collecting garbage writes to the databases, so it may have to wait for this removal.
	poll(40*time.Second, func() bool { return len(held()) <= len(r.Before)-dirsPerContainer })
	r.After = held()
	id, err := create("again", "true")
	r.Again = text(err)
	if err == nil {
		r.Again = run(id)
	}

	cancel()
	must(0, <-done)
	fmt.Println("REPORT " + string(must(json.Marshal(r))))
}

// On a full disk, errors name the cause, and a removal frees its space and what failed operations have left.
func TestFullDisk(t *testing.T) {
	fx := sharedFixture(t)
	dir, err := os.MkdirTemp("/tmp", "shoalt-f-")
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { cleanUp(dir) })
	root := filepath.Join(dir, "root")
	if err := os.Mkdir(root, 0o700); err != nil {
		t.Fatal(err)
	}

	if err := unix.Mount("disk", root, "tmpfs", 0, "size=40m"); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = unix.Unmount(root, unix.MNT_DETACH) })
	if err := os.Link(filepath.Join(fx.dir, "shim"), filepath.Join(dir, "shim")); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, os.Args[0])
	cmd.Env = append(os.Environ(), "SHOAL_ENGINE_TEST=full", "SHOAL_ENGINE_TEST_DIR="+dir)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	_, report, _ := bytes.Cut(out, []byte("REPORT "))
	var r fullDiskReport
	if err := json.Unmarshal(report, &r); err != nil {
		t.Fatalf("%s: %v", out, err)
	}

	const cause = "no space left on device"
	if r.Fill != "exit 7" {
		t.Errorf("the container that fills the disk: %s", r.Fill)
	}

	for what, output := range map[string]string{"create": r.Create, "load": r.Load} {
		if !strings.Contains(output, cause) {
			t.Errorf("%s: %s; want %q", what, output, cause)
		}
	}

	if r.Start != "exit 0" && !strings.Contains(r.Start, cause) {
		t.Errorf("start: %s", r.Start)
	}

	if len(r.After) > len(r.Before)-dirsPerContainer {
		t.Errorf("leaked resources: before %q, after %q", r.Before, r.After)
	}

	if r.Remove != "done" || r.Again != "exit 0" {
		t.Errorf("removal: %s; then another container: %s", r.Remove, r.Again)
	}
}
