package rootfs

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/klauspost/compress/zstd"
	"golang.org/x/sys/unix"
)

// TestRoundTrip packs one of each kind of file and unpacks it somewhere else.
func TestRoundTrip(t *testing.T) {
	j := newJail(t)
	d := filepath.Join(j.dir, "tmp", "d")
	j.must(os.Mkdir(d, 0o755))
	j.must(os.WriteFile(d+"/f", []byte("text"), 0o644))
	j.must(unix.Setxattr(d+"/f", xattrCapability,
		[]byte("\x01\x00\x00\x02\x00\x20\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"), 0))
	j.must(os.Link(d+"/f", d+"/g"))
	j.must(os.Symlink("/nowhere", d+"/l"))
	j.must(unix.Mkfifo(d+"/p", 0o600))
	j.must(unix.Mknod(d+"/n", unix.S_IFCHR|0o600, int(unix.Mkdev(1, 3))))
	j.must(os.WriteFile(d+"/s", nil, 0o755))
	j.must(os.Chown(d+"/s", 7, 8))
	j.must(os.Chmod(d+"/s", 0o755|fs.ModeSetuid))
	for _, p := range []string{"/f", "/p", "/n", "/s", ""} {
		j.must(os.Chtimes(d+p, time.Unix(1e9, 0), time.Unix(1e9, 0)))
	}

	var b bytes.Buffer
	j.must(j.root.Pack(t.Context(), &b, "/tmp/d"))
	archive := bytes.Clone(b.Bytes())
	var names []string
	for r := tar.NewReader(&b); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}

		j.must(err)
		names = append(names, fmt.Sprintf("%c %s %s", h.Typeflag, h.Name, h.Linkname))
	}

	want := []string{"5 d/ ", "0 d/f ", "1 d/g d/f", "2 d/l /nowhere", "3 d/n ", "6 d/p ", "0 d/s "}
	if diff := cmp.Diff(want, names); diff != "" {
		t.Error(diff)
	}

	to, err := j.root.OpenDir("/etc")
	j.must(err)
	defer to.Close()
	j.must(to.Unpack(t.Context(), bytes.NewReader(archive), UnpackOptions{}))
	for _, p := range []string{"", "/f", "/g", "/l", "/p", "/n", "/s"} {
		var src, dst unix.Stat_t
		j.must(unix.Lstat(d+p, &src))
		j.must(unix.Lstat(filepath.Join(j.dir, "etc", "d")+p, &dst))
		if src.Mode != dst.Mode || src.Uid != dst.Uid || src.Gid != dst.Gid || src.Size != dst.Size ||
			src.Rdev != dst.Rdev || p != "/l" && src.Mtim != dst.Mtim {
			t.Errorf("%s was %+v, is %+v", p, src, dst)
		}
	}

	var caps [32]byte
	if n, err := unix.Getxattr(filepath.Join(j.dir, "etc", "d", "g"), xattrCapability, caps[:]); n != 20 {
		t.Errorf("capability of %d bytes, %v", n, err)
	}

	j.must(to.Unpack(t.Context(), bytes.NewReader(archive), UnpackOptions{Owner: &Owner{11, 12}}))
	for _, p := range []string{"d", "d/l", "d/s", "d/g"} {
		var dst unix.Stat_t
		if err := unix.Lstat(filepath.Join(j.dir, "etc", p), &dst); err != nil || dst.Uid != 11 || dst.Gid != 12 {
			t.Errorf("%s belongs to %d:%d, %v", p, dst.Uid, dst.Gid, err)
		}
	}
}

// TestNames checks that entry names depend on the spelling of the path as they do in Docker.
func TestNames(t *testing.T) {
	j := newJail(t)
	j.symlink("etc", "l")
	for p, want := range map[string]string{"/etc": "etc/ etc/mark", "etc/": "etc/ etc/mark", "/etc/.": "./ ./mark", "/l": "l", "/l/": "l/ l/mark",
		"/etc/mark": "mark", "/": "/ /etc/ /etc/mark /l /tmp/"} {
		var b bytes.Buffer
		j.must(j.root.Pack(t.Context(), &b, p))
		var names []string
		for r := tar.NewReader(&b); ; {
			h, err := r.Next()
			if err != nil {
				break
			}

			names = append(names, h.Name)
		}

		if got := strings.Join(names, " "); got != want {
			t.Errorf("%s: %s, want %s", p, got, want)
		}
	}
}

func TestFolder(t *testing.T) {
	j := newJail(t)
	j.symlink("/etc", "tmp/l")
	if f, err := j.root.OpenDir("tmp/l"); err != nil || f.Path != "/etc" || f.ReadOnly() {
		t.Errorf("%+v, %v", f, err)
	}

	if _, err := j.root.OpenDir("/etc/mark"); !errdefs.IsInvalidArgument(err) || err.Error() != "extraction point is not a directory" {
		t.Errorf("a file: %v", err)
	}

	if _, err := j.root.OpenDir("/none"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("nothing: %v", err)
	}

	keep := UnpackOptions{KeepKinds: true}
	if err := j.unpack("/", keep, regular("etc")); !errdefs.IsInvalidArgument(err) || err.Error() != `cannot overwrite directory "etc" with non-directory "/"` {
		t.Errorf("a file for a directory: %v", err)
	}

	err := j.unpack("/etc", keep, &tar.Header{Typeflag: tar.TypeDir, Name: "mark/"})
	if !errdefs.IsInvalidArgument(err) || err.Error() != `cannot overwrite non-directory "mark" with directory "/etc"` {
		t.Errorf("a directory for a file: %v", err)
	}

	if err := j.unpack("/etc", keep, regular("mark"), &tar.Header{Typeflag: tar.TypeDir, Name: "new/"}, regular("new/deep/er")); err != nil {
		t.Errorf("KeepKinds rejected an archive that changes no file type: %v", err)
	}
}

// Mountpoint follows the container's symlinks, but never out of the root.
func TestMountpoint(t *testing.T) {
	j := newJail(t)
	j.symlink("/run", "tmp/run")
	j.symlink("../../outside", "tmp/out")
	j.must(os.Mkdir(filepath.Join(j.dir, "run"), 0o755))
	for _, m := range []struct {
		path  string
		isDir bool
		made  string
	}{{"/a/b/c", true, "a/b/c"}, {"/a/f", false, "a/f"}, {"/tmp/run/x", true, "run/x"},
		{"/etc/mark", false, "etc/mark"}} {
		f, err := j.root.OpenMountpoint(m.path, m.isDir)
		if err != nil {
			t.Errorf("%s: %v", m.path, err)
			continue
		}

		f.Close()
		if st, err := os.Lstat(filepath.Join(j.dir, m.made)); err != nil || st.IsDir() != m.isDir {
			t.Errorf("%s: %v, %v", m.path, st, err)
		}
	}

	for _, p := range []string{"/tmp/out/x", "/tmp/out"} {
		if f, err := j.root.OpenMountpoint(p, true); err == nil {
			f.Close()
			t.Errorf("%s was made", p)
		}
	}

	j.checkIntact()
}

func TestCompressed(t *testing.T) {
	j := newJail(t)
	plain := buildTar(regular("f"))
	program := func(name string) func() ([]byte, error) {
		return func() ([]byte, error) {
			c := exec.Command(name, "-c")
			c.Stdin = bytes.NewReader(plain)
			return c.Output()
		}
	}
	for name, compress := range map[string]func() ([]byte, error){
		"plain": func() ([]byte, error) { return plain, nil },
		"gzip": func() ([]byte, error) {
			var b bytes.Buffer
			w := gzip.NewWriter(&b)
			_, err := w.Write(plain)
			err = errors.Join(err, w.Close())
			return b.Bytes(), err
		},
		"zstd": func() ([]byte, error) {
			w, err := zstd.NewWriter(nil)
			return w.EncodeAll(plain, nil), err
		},
		"bzip2": program("bzip2"),
		"xz":    program("xz"),
	} {
		b, err := compress()
		if errors.Is(err, exec.ErrNotFound) {
			t.Logf("%s is not installed: not tried", name)
			continue
		}

		j.must(err)
		to, err := j.root.OpenDir("/tmp")
		j.must(err)
		if err := to.Unpack(t.Context(), bytes.NewReader(b), UnpackOptions{}); err != nil {
			t.Errorf("%s: %v", name, err)
		}

		to.Close()
		if err := os.Remove(filepath.Join(j.dir, "tmp", "f")); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestChanges diffs directories laid out as overlayfs would leave them.
func TestChanges(t *testing.T) {
	j := newJail(t)
	mk := func(layer string) func(string, string) {
		return func(p, what string) {
			t.Helper()
			at := filepath.Join(j.dir, layer, p)
			j.must(os.MkdirAll(filepath.Dir(at), 0o755))
			switch what {
			case "directory":
				j.must(os.MkdirAll(at, 0o755))
			case "opaque":
				j.must(os.MkdirAll(at, 0o755))
				j.must(unix.Setxattr(at, "trusted.overlay.opaque", []byte("y"), 0))
			case "whiteout":
				j.must(unix.Mknod(at, unix.S_IFCHR, 0))
			default:
				j.must(os.WriteFile(at, []byte(what), 0o644))
				j.must(os.Chtimes(at, time.Unix(int64(len(what)), 0), time.Unix(int64(len(what)), 0)))
			}
		}
	}
	low, mid, up := mk("low"), mk("mid"), mk("up")
	low("a/same", "x")
	low("a/kept", "x")
	low("b/gone", "x")
	low("c/one", "x")
	low("c/two", "x")
	low("d/hidden", "x")
	mid("d", "whiteout")
	low("e/old", "x")
	mid("e", "opaque")
	mid("e/young", "x")
	low("kind", "x")
	low("tree/x/y", "x")
	up("a/same", "x") // copied up but unchanged
	up("a", "directory")
	up("b/gone", "whiteout")
	up("c", "opaque")
	up("c/two", "xx")
	up("c/three", "x")
	up("d/new", "x")
	up("e/old", "x")
	up("e/young", "whiteout")
	up("kind/inside", "x")
	up("tree", "whiteout")
	up("never", "whiteout")
	up("proc", "directory")
	up("etc/hosts", "")
	up("etc/hostname", "written")
	up("new/deep/er", "x")
	l := Layers{
		Upper:  j.dir + "/up",
		Lower:  []string{j.dir + "/mid", j.dir + "/low"},
		Hidden: []string{"/proc", "/etc/hosts", "/etc/hostname"},
	}
	list, err := l.Changes(t.Context())
	j.must(err)
	var got []string
	for _, c := range list {
		got = append(got, fmt.Sprint(c.Kind, " ", c.Path))
	}

	want := []string{"C /b", "D /b/gone", "C /c", "D /c/one", "A /c/three", "C /c/two",
		"A /d", "A /d/new", "C /e", "A /e/old", "D /e/young",
		"A /etc", "A /etc/hostname", "C /kind", "A /kind/inside", "A /new", "A /new/deep", "A /new/deep/er", "D /tree"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}

	var b bytes.Buffer
	j.must(l.Archive(t.Context(), &b, list))
	var names []string
	for r := tar.NewReader(&b); ; {
		h, err := r.Next()
		if err != nil {
			break
		}

		names = append(names, h.Name)
	}

	wantNames := []string{"b/", "b/.wh.gone", "c/", "c/.wh.one", "c/three", "c/two",
		"d/", "d/new", "e/", "e/old", "e/.wh.young",
		"etc/", "etc/hostname", "kind/", "kind/inside", "new/", "new/deep/", "new/deep/er", ".wh.tree"}
	if diff := cmp.Diff(wantNames, names); diff != "" {
		t.Error(diff)
	}
}

func TestMalformedArchives(t *testing.T) {
	j := newJail(t)
	to, err := j.root.OpenDir("/tmp")
	j.must(err)
	defer to.Close()

	for name, archive := range map[string][]byte{
		"short":     []byte("garbage"),
		"long":      bytes.Repeat([]byte("garbage"), 1000),
		"truncated": buildTar(regular("f"))[:512],
	} {
		if err := to.Unpack(t.Context(), bytes.NewReader(archive), UnpackOptions{}); !errdefs.IsInvalidArgument(err) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
