package upload

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal.dev/shoal/internal/lib/filelist"
)

var packedAt = time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)

func planOne(t *testing.T, s Stack) Choice {
	t.Helper()
	choices, _ := Plan(t.Context(), s)
	check(t, choices[0].Err)
	return choices[0]
}

// filesOf returns what a choice brings.
func filesOf(c Choice) *hashedListing {
	if c.copied != nil {
		return c.copied
	}
	return c.Folders[0].files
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

// listPacked returns a line for each entry of a choice's layer on a base.
func listPacked(t *testing.T, c Choice, base ...filelist.Entry) (lines []string) {
	t.Helper()
	var layer bytes.Buffer
	check(t, filesOf(c).planLayer(base).write(&layer, packedAt))
	readTar(t, layer.Bytes(), func(h *tar.Header, content []byte) {
		mode := h.FileInfo().Mode()
		lines = append(lines, fmt.Sprintf("%s %d:%d %s %s%s", mode, h.Uid, h.Gid, h.Name, h.Linkname, content))
		if !h.ModTime.Equal(packedAt) {
			t.Errorf("%s has the time %s, want %s", h.Name, h.ModTime, packedAt)
		}
	})
	return lines
}

func TestALayerHasOnlyTheChanges(t *testing.T) {
	dir := writeProject(t, "x/same/a", "x/sub/edited", "x/sub/same", "x/gone/a", "x/run", "x/kind/a")
	var base []filelist.Entry
	for _, e := range filesOf(planOne(t, stackOf(dir, "x:ro"))).listEntries() {
		e.Path = path.Join("x", e.Path)
		base = append(base, e)
	}

	check(t, os.RemoveAll(filepath.Join(dir, "x/gone")))
	check(t, os.RemoveAll(filepath.Join(dir, "x/kind")))
	check(t, os.Chmod(filepath.Join(dir, "x/run"), 0o700))
	writeFile(t, filepath.Join(dir, "x/sub/edited"), "new")
	writeFile(t, filepath.Join(dir, "x/kind"), "file")

	want := []string{
		"drwxr-xr-x 0:0 x ",
		"-rw-r--r-- 0:0 x/kind file",
		"-rwxr-xr-x 0:0 x/run x/run",
		"drwxr-xr-x 0:0 x/sub ",
		"-rw-r--r-- 0:0 x/sub/edited new",
		"-rw------- 0:0 x/.wh.gone ",
	}
	if got := listPacked(t, planOne(t, stackOf(dir, "x:ro")), base...); !slices.Equal(got, want) {
		t.Errorf("got:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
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
	s.SendsIgnored = new(false)
	c := planOne(t, s)
	want := []string{
		"drwxr-xr-x 0:0 via ",
		"drwxr-xr-x 0:0 via/empty ",
		"-rw-r--r-- 0:0 via/kept.log x/kept.log",
		"Lrwxr-xr-x 0:0 via/link /etc/passwd",
		"-rwxr-xr-x 0:0 via/run x/run",
		"drwxr-xr-x 0:0 via/sub ",
		"-rw-r--r-- 0:0 via/sub/f x/sub/f",
		"-rw-r--r-- 0:0 via/\xff x/\xff",
	}
	if got := listPacked(t, c); !slices.Equal(got, want) {
		t.Errorf("got:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if len(c.Warnings) != 1 || !strings.HasSuffix(c.Warnings[0], "devices: pipe") {
		t.Errorf("warnings %q, want one about the pipe", c.Warnings)
	}

	inputs := c.Inputs()
	isInput := func(name string) bool { return slices.Contains(inputs, filepath.Join(dir, name)) }
	if !isInput("via/run") || isInput("via/a.log") {
		t.Errorf("inputs %q, want those that are copied", inputs)
	}
}

func TestPackFile(t *testing.T) {
	dir := writeProject(t, "conf/a.conf", "project/")
	s := stackOf(filepath.Join(dir, "project"), "../conf/a.conf:ro")
	s.Specs["a"].TaskTemplate.ContainerSpec.User = "33:44"

	want := []string{"-rw-r--r-- 33:44 __/conf/a.conf conf/a.conf"}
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

// Another hash for the same files would replace the tasks of stacks that have not changed.
func TestHashIsStable(t *testing.T) {
	dir := writeProject(t, "x/f")
	check(t, os.Chtimes(filepath.Join(dir, "x/f"), packedAt, packedAt))

	const want = "sha256:0e65e0b30bae05c699868f672b38a9236e573c06bc7198a714fd50aebd663fe3"
	if got := planOne(t, stackOf(dir, "x:ro")).copied.sourceHash; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
