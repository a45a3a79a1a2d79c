package source

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newFolder returns a folder with a file, a file in a folder, and a link.
func newFolder(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	check(t, os.Mkdir(filepath.Join(dir, "lib"), 0o755))
	check(t, os.WriteFile(filepath.Join(dir, "app"), []byte("one\n"), 0o644))
	check(t, os.WriteFile(filepath.Join(dir, "lib", "a"), []byte("library\n"), 0o644))
	check(t, os.Symlink("lib/a", filepath.Join(dir, "link")))
	return dir
}

func mustScan(t *testing.T, dir string) *Tree {
	t.Helper()
	tree, err := Scan(t.Context(), dir, nil, Limit{1 << 30, 1 << 20})
	check(t, err)
	return tree
}

func hashOf(t *testing.T, tree *Tree) string {
	t.Helper()
	hash, err := tree.Hash(t.Context())
	check(t, err)
	return hash
}

func TestHashCoversAllButTimesAndThePlace(t *testing.T) {
	before := hashOf(t, mustScan(t, newFolder(t)))
	for name, change := range map[string]func() error{
		"time":      func() error { return os.Chtimes("app", time.Unix(1, 0), time.Unix(1, 0)) },
		"content":   func() error { return os.WriteFile("app", []byte("two\n"), 0) },
		"line ends": func() error { return os.WriteFile("app", []byte("one\r\n"), 0) },
		"mode":      func() error { return os.Chmod("app", 0o755) },
		"name":      func() error { return os.Rename("app", "apq") },
		"folder":    func() error { return os.Mkdir("empty", 0o755) },
		"link":      func() error { return errors.Join(os.Remove("link"), os.Symlink("app", "link")) },
	} {
		t.Chdir(newFolder(t))
		check(t, change())
		if got, want := hashOf(t, mustScan(t, ".")) == before, name == "time"; got != want {
			t.Errorf("after a change of the %s, the hash is the same: got %t, want %t", name, got, want)
		}
	}
}

// Another hash would restart every service that is built.
func TestTheSourceIsTheSameInEveryVersion(t *testing.T) {
	tree := mustScan(t, newFolder(t))
	for i := range tree.Entries {
		tree.Entries[i].Mode = portableMode(tree.Entries[i].Mode, "windows") // whatever the umask
	}

	const want = "sha256:149d28d53b28a9c4d14364362d5719271c7d9963081a889be4df8023f7a1e4b5"
	got, err := Of(hashOf(t, tree), shoalapi.BuildRecipe{Dockerfile: "FROM a", Args: map[string]string{"A": "b"}})
	if got != want || err != nil {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}

func TestWriteFileNoticesAChange(t *testing.T) {
	dir := newFolder(t)
	tree := mustScan(t, dir)
	hashOf(t, tree)
	check(t, tree.WriteFile(io.Discard, 0))

	for _, content := range []string{"1", "same"} {
		check(t, os.WriteFile(filepath.Join(dir, "app"), []byte(content), 0))
		if err := tree.WriteFile(io.Discard, 0); err == nil || !strings.Contains(err.Error(), "changed") {
			t.Errorf("with the content %q: got %v, want an error", content, err)
		}
	}
}

func TestModesOfWindows(t *testing.T) {
	for mode, want := range map[fs.FileMode]fs.FileMode{0o666: 0o755, 0o444: 0o755, fs.ModeDir: fs.ModeDir | 0o755} {
		if got := portableMode(mode, "windows"); got != want {
			t.Errorf("%v: got %v, want %v", mode, got, want)
		}
	}
}

func TestTooLargeNamesTheLargestParts(t *testing.T) {
	_, err := Scan(t.Context(), newFolder(t), nil, Limit{10, 10})
	const want = "has 12B, more than the limit of 10B; the largest parts are lib/ (8B), app (4B)"
	if _, ok := errors.AsType[*TooLargeError](err); !ok || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}

func TestMemoSparesOnlySettledFiles(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	t.Setenv("HOME", t.TempDir())
	dir := newFolder(t)
	app, old := filepath.Join(dir, "app"), time.Unix(1, 0)
	check(t, os.Chtimes(app, old, old))

	tree := mustScan(t, dir)
	tree.Size = minMemoSize
	want := hashOf(t, tree)

	check(t, os.Remove(app))
	if got := hashOf(t, tree); got != want {
		t.Errorf("from the memo: got %s, want %s", got, want)
	}

	check(t, os.Remove(filepath.Join(dir, "lib", "a")))
	if _, err := tree.Hash(t.Context()); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v, want a new file to be read again", err)
	}
}

func FuzzParseMemo(f *testing.F) {
	f.Add([]byte{0, 0, 0, 0})
	f.Fuzz(func(t *testing.T, data []byte) {
		if sums := parseMemo(data); len(sums) > len(data)/64 {
			t.Errorf("got %d sums from %d bytes", len(sums), len(data))
		}
	})
}

func TestFind(t *testing.T) {
	image := func(id, source string, copies int) shoalapi.SwarmImage {
		return shoalapi.SwarmImage{Image: cluster.Image{ID: id, Sources: []string{source}}, Copies: copies}
	}
	all := Images{
		image("claimed", "shop/s", 3), image("foreign", "blog/s", 3),
		image("lost", "s", 0), image("other", "t", 3), image("new", "s", 1), image("old", "s", 3),
	}

	for deployed, want := range map[string]string{
		"": "new", "old": "old", "lost": "new", "other": "new", "claimed": "claimed", "foreign": "new",
	} {
		if got := all.Find("shop", "s", "swarm.alt/a@"+deployed, nil); got.ID != want {
			t.Errorf("with %q deployed: got %s, want %s", deployed, got.ID, want)
		}
	}
}
