package files

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

var packedAt = time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)

func planOne(t *testing.T, s Stack) Choice {
	t.Helper()
	choices, err := Plan(t.Context(), s)
	check(t, err)
	return choices[0]
}

func imageOf(t *testing.T, c Choice) *image {
	t.Helper()
	l, err := c.Copy.list(t.Context())
	check(t, err)

	img, err := newImage(t.Context(), l, "shop", packedAt)
	check(t, err)
	return img
}

func readTar(t *testing.T, data []byte, each func(h *tar.Header, content []byte)) {
	t.Helper()
	for r := tar.NewReader(bytes.NewReader(data)); ; {
		h, err := r.Next()
		if err == io.EOF {
			return
		}
		check(t, err)

		content, err := io.ReadAll(r)
		check(t, err)
		each(h, content)
	}
}

// listPacked follows the archive from its index to its layer, and returns a line for each entry.
func listPacked(t *testing.T, c Choice) (lines []string) {
	t.Helper()
	img := imageOf(t, c)
	if img.sourceHash != c.Hash {
		t.Errorf("packed the Source %s, planned %s", img.sourceHash, c.Hash)
	}

	var archive bytes.Buffer
	check(t, img.writeArchive(&archive))
	blobs := map[string][]byte{}
	readTar(t, archive.Bytes(), func(h *tar.Header, content []byte) { blobs[h.Name] = content })
	blob := func(d ocispec.Descriptor) []byte {
		data := blobs[blobName(d)]
		if digest.FromBytes(data) != d.Digest || int64(len(data)) != d.Size {
			t.Fatalf("the archive lacks %+v", d)
		}
		return data
	}

	var index ocispec.Index
	var manifest ocispec.Manifest
	check(t, json.Unmarshal(blobs["index.json"], &index))
	check(t, json.Unmarshal(blob(index.Manifests[0]), &manifest))
	blob(manifest.Config)

	readTar(t, blob(manifest.Layers[0]), func(h *tar.Header, content []byte) {
		mode := h.FileInfo().Mode()
		lines = append(lines, fmt.Sprintf("%s %d:%d %s %s%s", mode, h.Uid, h.Gid, h.Name, h.Linkname, content))
		if !h.ModTime.Equal(packedAt) {
			t.Errorf("%s has the time %s, want %s", h.Name, h.ModTime, packedAt)
		}
	})
	return lines
}

func TestPackFolder(t *testing.T) {
	dir := writeProject(t, "+x/run", "+x/kept.log", "x/a.log", "x/cache/f", "x/empty/",
		"x/\xff", "x/sub/f", "x/sub/built")
	check(t, os.Chmod(filepath.Join(dir, "x/run"), 0o700|os.ModeSetuid))
	check(t, os.Symlink("/etc/passwd", filepath.Join(dir, "x/link")))
	check(t, os.Symlink("x", filepath.Join(dir, "via")))
	check(t, syscall.Mkfifo(filepath.Join(dir, "x/pipe"), 0o600))
	runGit(t, filepath.Join(dir, "x/sub"), "init", "--template=")
	writeFile(t, filepath.Join(dir, "x/sub/.git/info/exclude"), "built\n")

	s := stackOf(dir, "via")
	s.Containers = map[string]swarm.ContainerSpec{"a": {User: "33:44"}}
	c := planOne(t, s)
	want := []string{
		"drwxr-xr-x 33:44 via ",
		"drwxr-xr-x 33:44 via/empty ",
		"-rw-r--r-- 33:44 via/kept.log x/kept.log",
		"Lrwxr-xr-x 33:44 via/link /etc/passwd",
		"-rwxr-xr-x 33:44 via/run x/run",
		"drwxr-xr-x 33:44 via/sub ",
		"-rw-r--r-- 33:44 via/sub/f x/sub/f",
		"-rw-r--r-- 33:44 via/\xff x/\xff",
	}
	if got := listPacked(t, c); !slices.Equal(got, want) {
		t.Errorf("got:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if len(c.Warnings) != 1 || !strings.HasSuffix(c.Warnings[0], "devices: pipe") {
		t.Errorf("warnings %q, want one about the pipe", c.Warnings)
	}

	inputs := c.Inputs(t.Context())
	isInput := func(name string) bool { return slices.Contains(inputs, filepath.Join(dir, name)) }
	if !isInput("via/run") || isInput("via/a.log") {
		t.Errorf("inputs %q, want those that are copied", inputs)
	}
}

func TestPackFile(t *testing.T) {
	dir := writeProject(t, "conf/a.conf", "project/")
	s := stackOf(filepath.Join(dir, "project"), "../conf/a.conf")
	s.Containers = map[string]swarm.ContainerSpec{"a": {User: "nginx"}}

	want := []string{"-rw-r--r-- 0:0 __/conf/a.conf conf/a.conf"}
	if got := listPacked(t, planOne(t, s)); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSourcesThatAreRefused(t *testing.T) {
	dir := t.TempDir()
	check(t, syscall.Mkfifo(filepath.Join(dir, "pipe"), 0o600))
	check(t, os.Symlink("/mnt/absent", filepath.Join(dir, "link")))

	for name, want := range map[string]string{"pipe": "neither a file nor a folder", "link": "a link to /mnt/absent"} {
		if got := describePlan(t, stackOf(dir, name)); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}

func TestFileChangesWhileItIsSent(t *testing.T) {
	dir := writeProject(t, "x")
	img := imageOf(t, planOne(t, stackOf(dir, "x")))
	writeFile(t, filepath.Join(dir, "x"), "y")

	if err := img.writeArchive(io.Discard); !errors.Is(err, errChanged) {
		t.Errorf("got %v, want %v", err, errChanged)
	}
}

// Another hash for the same files would replace the tasks of stacks that have not changed.
func TestHashIsStable(t *testing.T) {
	dir := writeProject(t, "x/f")
	check(t, os.Chtimes(filepath.Join(dir, "x/f"), packedAt, packedAt))

	const want = "sha256:0e65e0b30bae05c699868f672b38a9236e573c06bc7198a714fd50aebd663fe3"
	if got := planOne(t, stackOf(dir, "x:ro")).Hash; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestCompressedStream(t *testing.T) {
	img := imageOf(t, planOne(t, stackOf(writeProject(t, "x"), "x")))
	ignore := func(int64) error { return nil }

	var plain, compressed bytes.Buffer
	check(t, writeStream(&plain, img, false, ignore))
	check(t, writeStream(&compressed, img, true, ignore))

	r, err := gzip.NewReader(&compressed)
	check(t, err)
	if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, plain.Bytes()) {
		t.Errorf("got %d bytes and %v, want the %d of the archive", len(got), err, plain.Len())
	}
}
