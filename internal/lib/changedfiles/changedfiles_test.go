package changedfiles

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// newVolume returns a folder with the file uploads/a, and a mark that is later than that file on any kernel.
func newVolume(t *testing.T) (dir string, mark *Mark) {
	dir = t.TempDir()
	file := filepath.Join(dir, "uploads", "a")
	if err := errors.Join(os.Mkdir(filepath.Dir(file), 0o755), os.WriteFile(file, []byte("old"), 0o644)); err != nil {
		t.Fatal(err)
	}

	var stat unix.Stat_t
	if err := unix.Stat(file, &stat); err != nil {
		t.Fatal(err)
	}

	for mark == nil || mark.fileTime <= stat.Ctim.Nano() {
		var err error
		mark, err = NewMark(dir)
		if errors.Is(err, unix.EOPNOTSUPP) {
			t.Skip("the temporary folder's file system has no unnamed files")
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir, mark
}

func TestFindSeesEveryKindOfChange(t *testing.T) {
	longAgo := time.Unix(1e9, 0)
	for name, c := range map[string]struct {
		change func(dir, file string) error
		want   []string
	}{
		"a read": {func(_, file string) error { _, err := os.ReadFile(file); return err }, nil},
		"the folder gets the mode that it has": {func(dir, _ string) error {
			info, err := os.Stat(dir)
			if err != nil {
				return err
			}
			return os.Chmod(dir, info.Mode())
		}, nil},
		"the folder gets another mode": {func(dir, _ string) error { return os.Chmod(dir, 0o751) }, []string{"."}},
		"a write": {func(_, file string) error {
			return os.WriteFile(file, []byte("new"), 0)
		}, []string{"uploads/a"}},
		"a write with an old time, as by tar": {func(_, file string) error {
			return errors.Join(os.WriteFile(file, []byte("new"), 0), os.Chtimes(file, longAgo, longAgo))
		}, []string{"uploads/a"}},
		"a new link":        {func(dir, _ string) error { return os.Symlink("/", dir+"/root") }, []string{"root"}},
		"a removal":         {func(_, file string) error { return os.Remove(file) }, []string{"uploads"}},
		"a removed folder":  {func(dir, _ string) error { return os.RemoveAll(dir + "/uploads") }, []string{"."}},
		"a renamed file":    {func(_, file string) error { return os.Rename(file, file+"b") }, []string{"uploads/ab"}},
		"a file's new mode": {func(_, file string) error { return os.Chmod(file, 0o600) }, []string{"uploads/a"}},
	} {
		dir, mark := newVolume(t)
		if err := c.change(dir, filepath.Join(dir, "uploads", "a")); err != nil {
			t.Fatal(err)
		}

		if got, err := mark.Find(t.Context(), 3); err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q and the error %v, want %q", name, got, err, c.want)
		}
	}
}

func TestFindStopsAtItsLimitAndItsDeadline(t *testing.T) {
	dir, mark := newVolume(t)
	for _, name := range []string{"x", "y", "z"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := mark.Find(t.Context(), 2); err != nil || !slices.Equal(got, []string{"x", "y"}) {
		t.Errorf("got %q and the error %v, want x and y", got, err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := mark.Find(ctx, 2); !errors.Is(err, context.Canceled) {
		t.Errorf("got the error %v, want that of the context", err)
	}
}
