package files

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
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
)

var packedAt = time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)

func planOne(t *testing.T, s Stack) Choice {
	t.Helper()
	choices, err := Plan(t.Context(), s)
	check(t, err)
	return choices[0]
}

// pack returns the body with which a copy is sent.
func pack(t *testing.T, c Choice, compress bool) *bytes.Buffer {
	t.Helper()
	l, err := c.Copy.list(t.Context())
	check(t, err)
	check(t, l.readSeedNote(t.Context()))

	var body bytes.Buffer
	hash, err := l.writeStream(&body, packedAt, compress, func(int64) {})
	check(t, err)
	if hash != c.Hash {
		t.Errorf("packed the Source %s, planned %s", hash, c.Hash)
	}
	return &body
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

// listPacked returns a line for each entry of a copy.
func listPacked(t *testing.T, c Choice) (lines []string) {
	t.Helper()
	readTar(t, pack(t, c, false).Bytes(), func(h *tar.Header, content []byte) {
		mode := h.FileInfo().Mode()
		lines = append(lines, fmt.Sprintf("%s %d:%d %s %s%s", mode, h.Uid, h.Gid, h.Name, h.Linkname, content))
		if !h.ModTime.Equal(packedAt) {
			t.Errorf("%s has the time %s, want %s", h.Name, h.ModTime, packedAt)
		}
	})
	return lines
}

func TestASeedSaysWhatGitDoesNotVouchFor(t *testing.T) {
	for disk, want := range map[string]string{
		"+f x/p": `{"IsData":true}`,
		"+x/f x/new/p x/a.log x/gone/cache/f": `{"Untracked":["gone/","new/"],"Ignored":["a.log","gone/cache/f"],` +
			`"IgnoreFiles":{".":"*.log\n*.db\ncache\n"},"Path":"x"}`,
	} {
		s := stackOf(writeProject(t, strings.Fields(disk)...), "x")
		s.Volumes, s.AllowsUntracked = []string{"shop_files-x"}, true

		packed := listPacked(t, planOne(t, s))
		if got := packed[len(packed)-1]; got != "-rw------- 0:0 .shoal-seed.json "+want {
			t.Errorf("%s: got %s, want the note %s", disk, got, want)
		}
	}
}

func TestASeedFromACheckoutHasTheIgnoreRules(t *testing.T) {
	dir := writeProject(t, "x/f", "x/sub/.gitignore", "other/.gitignore", ".git/")
	writeFile(t, filepath.Join(dir, ".gitignore"), "/x/media")
	check(t, os.Symlink("f", filepath.Join(dir, "x/.gitignore")))

	s := stackOf(dir, "x")
	s.Volumes, s.IsCheckout = []string{"shop_files-x"}, true

	const want = `{"IgnoreFiles":{".":"/x/media","x/sub":"x/sub/.gitignore"},"Path":"x"}`
	if packed := listPacked(t, planOne(t, s)); !strings.HasSuffix(packed[len(packed)-1], want) {
		t.Errorf("got %s, want the note %s", packed[len(packed)-1], want)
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
	c := planOne(t, stackOf(writeProject(t, "x"), "x"))
	plain := pack(t, c, false)

	r, err := gzip.NewReader(pack(t, c, true))
	check(t, err)
	if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, plain.Bytes()) {
		t.Errorf("got %d bytes and %v, want the %d of the archive", len(got), err, plain.Len())
	}
}
