package volume

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	ctrmount "github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/test/need"
)

func openTestStore(t *testing.T, dir string) *Store {
	t.Helper()
	s, err := Open(dir, func(string, string, map[string]string) {}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestReopen(t *testing.T) {
	dir := t.TempDir()
	s := openTestStore(t, dir)
	v, err := s.Create(t.Context(), volume.CreateRequest{Name: "data", Labels: map[string]string{"a": "b"}})
	if err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(filepath.Join(v.Mountpoint, "f"), []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}

	// Leftovers of a crash during a create, a remove and a copy, and an unrelated directory.
	for _, left := range []string{".new-1/_data", ".gone-1/v/_data", ".copy-1/_data", "foreign"} {
		if err := os.MkdirAll(filepath.Join(dir, left), 0o700); err != nil {
			t.Fatal(err)
		}
	}

	s = openTestStore(t, dir)
	got, err := s.Inspect(t.Context(), "data")
	if d := cmp.Diff(v, got); err != nil || d != "" {
		t.Errorf("%v\n%s", err, d)
	}

	if list, err := s.List(t.Context(), nil); err != nil || len(list) != 1 {
		t.Errorf("%+v, %v", list, err)
	}

	if left, err := filepath.Glob(filepath.Join(dir, ".*-*")); err != nil || len(left) > 0 {
		t.Errorf("left behind: %q", left)
	}

	points := []container.MountPoint{{Type: mount.TypeVolume, Name: "data"}}
	s.RestoreRefs("c1", points, true)
	if err := s.Remove(t.Context(), "data", true); !errdefs.IsConflict(err) || err.Error() != "remove data: volume is in use - [c1]" {
		t.Error(err)
	}

	if err := s.Release(t.Context(), "c1", points, true); err != nil {
		t.Fatal(err)
	}

	if err := s.Remove(t.Context(), "data", false); err != nil {
		t.Fatal(err)
	}

	if _, err := os.Stat(filepath.Join(dir, "data")); !errors.Is(err, os.ErrNotExist) {
		t.Error("the files are still there")
	}

	if err := os.MkdirAll(filepath.Join(dir, "torn"), 0o700); err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(filepath.Join(dir, "torn", recordFileName), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}

	if _, err := openTestStore(t, dir).Create(t.Context(), volume.CreateRequest{Name: "torn"}); err == nil || !strings.Contains(err.Error(), "torn") {
		t.Errorf("a record that cannot be read: %v", err)
	}
}

// A container that controls a volume's content cannot redirect a subpath mount outside it.
func TestSourceStaysInside(t *testing.T) {
	need.Root(t)

	dir, at := t.TempDir(), filepath.Join(t.TempDir(), "m", "0")
	for name, target := range map[string]string{"up": "..", "abs": "/etc", "deep": "sub/../../.."} {
		if err := os.Symlink(target, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}

	if err := os.MkdirAll(filepath.Join(dir, "sub"), 0o755); err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(filepath.Join(dir, "sub", "f"), []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}

	for _, sub := range []string{"up", "abs", "deep", "missing", "../x", "/etc"} {
		if cleanup, err := BindSubpath(dir, sub, at); err == nil {
			t.Errorf("%s was mounted: %v", sub, cleanup())
		}
	}

	for _, sub := range []string{"sub", "sub/f"} {
		cleanup, err := BindSubpath(dir, sub, at)
		if err != nil {
			t.Fatal(err)
		}

		if sub == "sub" {
			if b, err := os.ReadFile(filepath.Join(at, "f")); err != nil || string(b) != "x" {
				t.Errorf("%q, %v", b, err)
			}
		}

		if err := cleanup(); err != nil {
			t.Error(err)
		}

		if _, err := os.Stat(at); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s is still there", at)
		}
	}
}

func TestFillIsAllOrNothing(t *testing.T) {
	s := openTestStore(t, t.TempDir())
	src := t.TempDir()
	if err := os.Mkdir(filepath.Join(src, "d"), 0o751); err != nil {
		t.Fatal(err)
	}

	if err := errors.Join(os.Chmod(src, os.ModeSticky|0o777),
		os.WriteFile(filepath.Join(src, "d", "f"), []byte("x"), 0o640),
		os.Symlink("d/f", filepath.Join(src, "l"))); err != nil {
		t.Fatal(err)
	}

	for _, test := range []struct {
		name     string
		before   func(e *entry)
		populate bool
	}{
		{"empty", func(*entry) {}, true},
		{"full", func(e *entry) { _ = os.WriteFile(filepath.Join(s.dataDir(e.Name), "own"), nil, 0o600) }, false},
		{"of others", func(e *entry) { e.mountedBy["a"], e.mountedBy["b"] = true, true }, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			e, err := s.getOrCreate(t.Context(), volume.CreateRequest{}, "", "")
			if err != nil {
				t.Fatal(err)
			}

			test.before(e)
			if err := s.seed(t.Context(), e.Name, "", src); err != nil {
				t.Fatal(err)
			}

			st, err := os.Stat(s.dataDir(e.Name))
			if err != nil {
				t.Fatal(err)
			}

			link, _ := os.Readlink(filepath.Join(s.dataDir(e.Name), "l"))
			if got := link == "d/f" && st.Mode()&os.ModeSticky != 0 && st.Mode().Perm() == 0o777; got != test.populate {
				t.Errorf("populated: %v, mode %v, link %q", got, st.Mode(), link)
			}

			if left, _ := filepath.Glob(filepath.Join(s.dir, ".copy-*")); len(left) > 0 {
				t.Errorf("left behind: %q", left)
			}
		})
	}
}

func FuzzParseBind(f *testing.F) {
	for _, s := range []string{"/a:/b", "/a:/b:ro,rshared", "ab:/b", "a:/b", "/a:/",
		":", "/a:/b:x", "data:/x:nocopy,ro", "../x:/y"} {
		f.Add(s)
	}

	f.Fuzz(func(t *testing.T, s string) {
		m, err := parseBind(s, Host{})
		if err != nil {
			return
		}

		if !path.IsAbs(m.Destination) || m.Destination == "/" {
			t.Errorf("%q became %+v", s, m)
		}

		if m.Type == mount.TypeBind && !path.IsAbs(m.Source) ||
			m.Type == mount.TypeVolume &&
				(m.Source != "" || strings.ContainsAny(m.Name, "/\x00") || strings.HasPrefix(m.Name, ".")) {
			t.Errorf("%q became %+v", s, m)
		}
	})
}

// TestVolumesOnServers checks the mount(2) arguments for network volumes. It needs no server.
func TestVolumesOnServers(t *testing.T) {
	hosts := map[string][]netip.Addr{
		"nas":  {netip.MustParseAddr("fd00::9"), netip.MustParseAddr("::ffff:192.0.2.9")},
		"nas6": {netip.MustParseAddr("fd00::9")},
	}
	lookup := func(_ context.Context, _, host string) ([]netip.Addr, error) {
		if all := hosts[host]; all != nil {
			return all, nil
		}

		return nil, errors.New("lookup " + host + ": no such host")
	}
	for name, test := range map[string]struct{ kind, device, o, source, options, err string }{
		"nfs by address": {"nfs", ":/export", "addr=192.0.2.1,rw,nfsvers=4,soft",
			":/export", "addr=192.0.2.1,rw,nfsvers=4,soft", ""},
		"nfs by name": {"nfs", ":/export", "nfsvers=4.1,addr=nas,nolock", ":/export",
			"nfsvers=4.1,addr=192.0.2.9,nolock", ""},
		"only IPv6":    {"nfs4", "nas6:/", "addr=nas6", "nas6:/", "addr=fd00::9", ""},
		"unknown name": {"nfs", ":/export", "addr=nobody", "", "", "lookup nobody: no such host"},
		"cifs": {"cifs", "//nas/share/a b", "username=u,password=p",
			"//192.0.2.9/share/a b", "username=u,password=p", ""},
		"cifs with addr": {"cifs", "//nas/share", "addr=nas6", "//nas/share", "addr=fd00::9", ""},
		"no server":      {"tmpfs", "tmpfs", "size=1m,,uid=1", "tmpfs", "size=1m,uid=1", ""},
	} {
		t.Run(name, func(t *testing.T) {
			m, err := mountFromOptions(t.Context(), map[string]string{
				"type":   test.kind,
				"device": test.device,
				"o":      test.o,
			}, lookup)
			if test.err != "" {
				if err == nil || err.Error() != test.err {
					t.Errorf("error %v", err)
				}

				return
			}

			got := strings.Join(m.Options, ",")
			if err != nil || m.Type != test.kind || m.Source != test.source || got != test.options {
				t.Errorf("%s %s %s, %v", m.Type, m.Source, got, err)
			}
		})
	}
}

func TestAFailedMountShowsNoPassword(t *testing.T) {
	s := openTestStore(t, t.TempDir())
	_, err := s.Create(t.Context(), volume.CreateRequest{
		Name:       "secret",
		DriverOpts: map[string]string{"type": "no-such-type", "device": "x", "o": "username=u,password=hush"},
	})
	if err != nil {
		t.Fatal(err)
	}

	err = s.Mount(t.Context(), "c1", []container.MountPoint{{Type: mount.TypeVolume, Name: "secret"}})
	if err == nil || strings.Contains(err.Error(), "hush") ||
		!strings.Contains(err.Error(), "data: username=u,password=********: ") {
		t.Error(err)
	}
}

// TestServer checks which mounts count as remote and so get a timeout.
func TestServer(t *testing.T) {
	for _, test := range []struct{ options, source, want string }{
		{"rw,addr=192.0.2.7", ":/export", "192.0.2.7"}, {"username=u", "//192.0.2.8/share/x", "192.0.2.8"},
		{"size=1m", "tmpfs", ""}, {"bind", "/srv", ""},
	} {
		m := ctrmount.Mount{Source: test.source, Options: strings.Split(test.options, ",")}
		if got := remoteServer(m); got != test.want {
			t.Errorf("%s %s: %q", test.source, test.options, got)
		}
	}
}
