package refill

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// write makes files of NAME=TEXT and links of NAME=>TARGET, and removes a NAME alone.
func write(t *testing.T, dir, entries string) string {
	for entry := range strings.FieldsSeq(entries) {
		name, text, isKept := strings.Cut(entry, "=")
		file := filepath.Join(dir, name)
		check(t, os.RemoveAll(file))
		check(t, os.MkdirAll(filepath.Dir(file), 0o755))
		if target, isLink := strings.CutPrefix(text, ">"); isLink {
			check(t, os.Symlink(target, file))
		} else if isKept {
			check(t, os.WriteFile(file, []byte(text), 0o644))
		}
	}
	return dir
}

func read(t *testing.T, dir string) string {
	var entries []string
	check(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, _ fs.DirEntry, err error) error {
		if text, err := os.ReadFile(filepath.Join(dir, name)); err == nil {
			entries = append(entries, name+"="+string(text))
		}
		return err
	}))

	slices.Sort(entries)
	return strings.Join(entries, " ")
}

func TestApply(t *testing.T) {
	outside := t.TempDir()
	for _, c := range []struct {
		name, first, written, second, want string
		replaced                           int
	}{
		{"changes arrive", "a=1 b=1 d/c=1", "", "a=2 e/f=2 l=>a", "a=2 e/f=2 l=2", 0},
		{"writes stay", "a=1 b=1 c=1 d/e=1", "b=w c d/new=w", "a=2 b=1 c=1", "a=2 b=w d/new=w", 0},
		{"the folder wins", "a=1 b=1", "a=w b=w c=w", "a=2 c=2", "a=2 c=2", 3},
		{"kinds change", "a=1 d/b=1", "d/b=w", "a/b=2 d=2", "a/b=2 d=2", 2},
		{"a removed folder returns", "d/e/a=1", "d", "d/e/a=2", "d/e/a=2", 0},
		{"a link leads nowhere", "d/a=1 d/b=1", "d=>" + outside, "d/a=2", "d/a=2", 1},
		{"databases stay", "a.db=1 b.db=1", "a.db=w", "a.db=2 a.db-wal=2 c.db=2", "a.db=w b.db=1 c.db=2", 0},
		{"also as folders", "p/PG_VERSION=1 p/b/t=1", "", "p/b/t=2 p/u=2", "p/PG_VERSION=1 p/b/t=1", 0},
		{"a damaged record", "a=1 a.db=1", "../filled.json={", "a=2 a.db=2", "a.db=1 a=2", 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			volume := t.TempDir()
			_, err := Apply(t.Context(), volume, write(t, t.TempDir(), c.first), "1")
			check(t, err)

			files := write(t, filepath.Join(volume, Subpath), c.written)
			replaced, err := Apply(t.Context(), volume, write(t, t.TempDir(), c.second), "2")
			check(t, err)
			if got := read(t, files) + read(t, outside); got != c.want || len(replaced) != c.replaced {
				t.Errorf("got %s with %q set aside, want %s with %d", got, replaced, c.want, c.replaced)
			}
		})
	}
}

func TestModesFollowOnlyChangesOfTheSource(t *testing.T) {
	volume, source := t.TempDir(), write(t, t.TempDir(), "d/key=1 other=1")
	want := func(name string, mode fs.FileMode) {
		t.Helper()
		info, err := os.Stat(filepath.Join(volume, Subpath, name))
		check(t, err)
		if got := info.Mode().Perm(); got != mode {
			t.Errorf("%s: got %o, want %o", name, got, mode)
		}
	}

	check(t, os.Chmod(filepath.Join(source, "d"), 0o777))
	_, err := Apply(t.Context(), volume, source, "1")
	check(t, err)
	want("d", 0o777)

	check(t, os.Chmod(filepath.Join(volume, Subpath, "other"), 0o660))
	check(t, os.Chmod(filepath.Join(source, "d"), 0o755))
	check(t, os.Chmod(filepath.Join(source, "d/key"), 0o400))
	_, err = Apply(t.Context(), volume, source, "2")
	check(t, err)
	want("d", 0o755)
	want("d/key", 0o400)
	want("other", 0o660)
}
