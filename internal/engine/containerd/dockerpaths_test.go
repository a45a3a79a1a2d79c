package containerd

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/engine"
)

// serveWord listens on a Unix socket and writes word to each connection.
func serveWord(t *testing.T, path, word string) (stop func()) {
	t.Helper()
	ln, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}

	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}

			fmt.Fprint(c, word)
			c.Close()
		}
	}()
	return func() { ln.Close() }
}

// On a host without Docker, binds of Docker's socket and data directory get Shoal's. The socket is replaced after a
// daemon restart.
func TestDockerPaths(t *testing.T) {
	fx := sharedFixture(t)
	if isSocket("/var/run/docker.sock") || exists(dockerRoot) {
		t.Skip("Docker's socket or data directory exists on this host")
	}

	stop := serveWord(t, fx.engine.cfg.ToolsSocket, "first")
	defer func() { stop() }()
	id, _, err := fx.engine.Create(t.Context(), engine.Spec{
		Config: &container.Config{Image: "busybox:test", Cmd: []string{"sleep", "1000"}},
		HostConfig: &container.HostConfig{
			NetworkMode: "none", Binds: []string{"/var/run/docker.sock:/a.sock:ro",
				"/var/lib/docker/containers:/logs:ro"},
			Mounts: []mount.Mount{{Type: mount.TypeBind, Source: "/run/docker.sock", Target: "/var/run/docker.sock"}},
		},
	})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = fx.engine.Purge(t.Context(), id, true) })
	if err := fx.engine.Start(t.Context(), id); err != nil {
		t.Fatal(err)
	}

	i, err := fx.engine.Inspect(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}

	root := fmt.Sprintf("/proc/%d/root", i.State.Pid)
	expectOutput := func(want string) {
		t.Helper()
		for _, path := range []string{"/a.sock", "/var/run/docker.sock"} {
			c, err := net.Dial("unix", root+path)
			if err != nil {
				t.Errorf("%s: %v", path, err)
				continue
			}

			var word [10]byte
			n, _ := c.Read(word[:])
			c.Close()
			if got := string(word[:n]); got != want {
				t.Errorf("%s answers %q, want %q", path, got, want)
			}
		}
	}
	expectOutput("first")
	if !exists(filepath.Join(root, "logs", id)) {
		t.Error("the containers' directories are not below /logs")
	}

	stop()
	stop = serveWord(t, fx.engine.cfg.ToolsSocket, "second")
	fx.engine.remountAPISockets(fx.engine.withNamespace(t.Context()))
	expectOutput("second")
	mounts, err := os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", i.State.Pid))
	if err != nil {
		t.Fatal(err)
	}

	if n := strings.Count(string(mounts), ".sock "); n != 2*2 { // source and destination of two mounts
		t.Errorf("sockets are named %d times among the container's mounts, want 4:\n%s", n, mounts)
	}

	for _, m := range i.Mounts {
		if strings.HasPrefix(m.Source, fx.dir) {
			t.Errorf("inspect shows %s, not what was asked for", m.Source)
		}
	}

	for _, line := range strings.Split(string(mounts), "\n") {
		if f := strings.Fields(line); len(f) > 5 && f[4] == "/a.sock" && !strings.HasPrefix(f[5], "ro") {
			t.Errorf("/a.sock is not read-only any more: %s", line)
		}
	}
}

func TestABindOfContainerdsSocketIsRefused(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "containerd/containerd.sock")
	for _, h := range []*container.HostConfig{
		{Binds: []string{socket + ":/s:ro"}},
		{Mounts: []mount.Mount{{Type: mount.TypeBind, Source: socket, Target: "/s"}}},
	} {
		_, err := new(Engine).planMounts(&container.Config{}, h)
		if want := "no socket of containerd"; !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%v %v: %v, want %q", h.Binds, h.Mounts, err, want)
		}
	}
}
