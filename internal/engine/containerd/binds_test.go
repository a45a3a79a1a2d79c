package containerd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
)

// TestBinds checks recursion, read-only modes and propagation for a host directory with a submount.
func TestBinds(t *testing.T) {
	fx := sharedFixture(t)
	fx.checkLeaks(t)
	dir := filepath.Join(fx.dir, "outside")
	inner := filepath.Join(dir, "inner")
	if err := os.MkdirAll(inner, 0o700); err != nil {
		t.Fatal(err)
	}

	for _, m := range []struct {
		src, at string
		kind    string
		flags   uintptr
	}{{"t", dir, "tmpfs", 0}, {"", dir, "", unix.MS_SHARED}, {"u", inner, "tmpfs", 0}} {
		if err := os.MkdirAll(m.at, 0o700); err != nil {
			t.Fatal(err)
		}

		if err := unix.Mount(m.src, m.at, m.kind, m.flags, ""); err != nil {
			t.Fatal(err)
		}
	}

	t.Cleanup(func() {
		for _, at := range []string{filepath.Join(dir, "made"), inner, dir} {
			_ = unix.Unmount(at, unix.MNT_DETACH)
		}
	})

	private := filepath.Join(fx.dir, "private")
	if err := os.MkdirAll(private, 0o700); err != nil {
		t.Fatal(err)
	}

	if err := unix.Mount("p", private, "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = unix.Unmount(private, unix.MNT_DETACH) })
	if err := unix.Mount("", private, "", unix.MS_PRIVATE, ""); err != nil {
		t.Fatal(err)
	}

	host := func(src string, ro bool, o mount.BindOptions) container.HostConfig {
		return container.HostConfig{Mounts: []mount.Mount{{
			Type:        mount.TypeBind,
			Source:      src,
			Target:      "/b",
			ReadOnly:    ro,
			BindOptions: &o,
		}}}
	}
	const touch = "touch /b/x 2>/dev/null && echo -n outer; touch /b/inner/x 2>/dev/null && echo -n inner; grep -c ' /b/inner ' /proc/mounts"
	force := "1\n"
	for _, test := range []struct {
		name, sh, want string
		h              container.HostConfig
	}{
		{"writable", touch, "outerinner1\n", host(dir, false, mount.BindOptions{})},
		{"not recursive", touch, "outerinner0\n", host(dir, false, mount.BindOptions{NonRecursive: true})},
		{"read-only", touch, force, host(dir, true, mount.BindOptions{})},
		{"read-only by force", touch, force, host(dir, true, mount.BindOptions{
			ReadOnlyForceRecursive: true,
			Propagation:            mount.PropagationRPrivate,
		})},
		{"read-only at the top", touch, "inner1\n", host(dir, true, mount.BindOptions{ReadOnlyNonRecursive: true})},
		{"shared", "mkdir -p /b/made && busybox mount -t tmpfs v /b/made && echo -n made",
			"made", func() container.HostConfig {
				h := host(dir, false, mount.BindOptions{Propagation: mount.PropagationRShared})
				h.Privileged = true
				return h
			}()},
	} {
		t.Run(test.name, func(t *testing.T) {
			_, out := fx.runToExit(t, engine.Spec{
				Config:     &container.Config{Cmd: []string{"sh", "-c", test.sh}},
				HostConfig: &test.h,
			})
			if out != test.want {
				t.Errorf("the container wrote %q; want %q", out, test.want)
			}
		})
	}

	if b, _ := os.ReadFile("/proc/self/mounts"); !strings.Contains(string(b), " "+filepath.Join(dir, "made")+" ") {
		t.Error("the container's mount in a shared directory did not propagate")
	}

	for p, wantErr := range map[mount.Propagation]string{"rshared": "it is not a shared mount", "slave": "it is not a shared or slave mount"} {
		h := host(private, false, mount.BindOptions{Propagation: p})
		id := fx.create(t, engine.Spec{Config: &container.Config{Cmd: []string{"true"}}, HostConfig: &h})
		err := fx.engine.Start(t.Context(), id)
		if err == nil || !strings.Contains(err.Error(), "path "+private+" is mounted on "+private+" but "+wantErr) {
			t.Errorf("%s: %v", p, err)
		}
	}
}

// mountTmpfs mounts a tmpfs with the given propagation at dir until the test ends.
func mountTmpfs(t *testing.T, dir string, propagation uintptr) {
	t.Helper()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("t", dir, "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	if err := unix.Mount("", dir, "", propagation, ""); err != nil {
		t.Fatal(err)
	}
}

func TestPropagationOfBinds(t *testing.T) {
	fx := sharedFixture(t)
	stacked, root := filepath.Join(fx.dir, "stacked"), fx.engine.cfg.Root
	mountTmpfs(t, filepath.Join(stacked, "hidden"), unix.MS_PRIVATE)
	mountTmpfs(t, stacked, unix.MS_PRIVATE)
	mountTmpfs(t, stacked, unix.MS_SHARED)
	mountTmpfs(t, filepath.Join(root, "private"), unix.MS_PRIVATE)
	if err := os.Mkdir(filepath.Join(stacked, "hidden"), 0o700); err != nil {
		t.Fatal(err)
	}

	for bind, want := range map[string]mount.Propagation{
		"/:/b:ro":                     "rslave",
		root + "/containers/:/b:ro":   "rslave",
		root + "/private:/b":          "rslave", // starts although nothing can propagate
		root + "-not:/b":              "rprivate",
		root + ":/b:ro,rprivate":      "rprivate",
		stacked + ":/b:shared":        "shared",
		stacked + "/hidden:/b:shared": "shared",
	} {
		id, out, code := fx.runShell(t, "busybox:test", "true", &container.HostConfig{Binds: []string{bind}})
		if code != 0 {
			t.Errorf("%s: exit code %d: %s", bind, code, out)
		}
		if got := must(fx.engine.Inspect(t.Context(), id)).Mounts[0].Propagation; got != want {
			t.Errorf("%s: got %s, want %s", bind, got, want)
		}
	}
}

func TestAUsersDevHasNoDefaultMounts(t *testing.T) {
	fx := sharedFixture(t)
	dev := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dev, "shm", "mine"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mknod(filepath.Join(dev, "null"), unix.S_IFCHR|0o666, int(unix.Mkdev(1, 3))); err != nil {
		t.Fatal(err)
	}

	_, out := fx.runToExit(t, engine.Spec{
		Config:     &container.Config{Cmd: []string{"sh", "-c", "ls /dev/shm; grep -c ' /dev/' /proc/mounts"}},
		HostConfig: &container.HostConfig{Binds: []string{dev + ":/dev:ro"}, MaskedPaths: []string{}},
	})
	if out != "mine\n0\n" {
		t.Errorf("got %q, want the folder's own shm and no mount below /dev", out)
	}
}
