package changedfiles

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// newListedVolume returns a folder with these files, and its listing.
func newListedVolume(t testing.TB, files map[string]string) (dir string, _ *Listing) {
	dir = t.TempDir()
	for name, content := range files {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o644)); err != nil {
			t.Fatal(err)
		}
	}

	// The second mark is later than all files, on any kernel.
	var first, mark *Mark
	for mark == nil || mark.fileTime <= first.fileTime {
		var err error
		mark, err = NewMark(dir)
		if errors.Is(err, unix.EOPNOTSUPP) {
			t.Skip("the temporary folder's file system has no unnamed files")
		}
		if err != nil {
			t.Fatal(err)
		}
		if first == nil {
			first = mark
		}
	}

	listing, err := mark.List(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return dir, listing
}

func TestOnlyAppendedTextPasses(t *testing.T) {
	write := func(name, text string, flag int) func() error {
		return func() error {
			file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|flag, 0o644)
			if err != nil {
				return err
			}
			_, err = file.WriteString(text)
			return errors.Join(err, file.Close())
		}
	}
	add := func(name, text string) func() error { return write(name, text, os.O_APPEND) }
	replace := func(name, text string) func() error { return write(name, text, os.O_TRUNC) }

	for name, c := range map[string]struct {
		change func() error
		passes bool
	}{
		"a line in a log":          {add("logs/app.log", "\x1b[31mFehler: gr\xfcn\x1b[0m\n"), true},
		"a line in a long log":     {add("logs/long.log", "error\n"), true},
		"a line in an empty log":   {add("logs/empty.log", "error\n"), true},
		"a new log":                {add("logs/new.log", "error\n"), true},
		"a new folder":             {func() error { return os.Mkdir("cache", 0o755) }, true},
		"a command in Redis's AOF": {add("appendonly.aof", "*2\r\n$3\r\nDEL\r\n$1\r\na\r\n"), true},
		"a row of JSON lines":      {add("rows.jsonl", "{\"id\":2}\n"), true},
		"the same pid again":       {replace("app.pid", "7\n"), true},
		"the mode that a log has":  {func() error { return os.Chmod("logs/app.log", 0o644) }, true},

		"another pid":                 {replace("app.pid", "8\n"), false},
		"rewritten JSON lines":        {replace("rows.jsonl", "{\"ID\":1}\n{\"ID\":2}\n"), false},
		"a byte deep in a long log":   {replace("logs/long.log", strings.Repeat("line\n", 99_999)+"LINE\nmore\n"), false},
		"a truncated log":             {replace("logs/app.log", "st"), false},
		"binary data in a log":        {add("logs/app.log", "\x00\x01"), false},
		"text after a binary file":    {add("db.sqlite", "text"), false},
		"a new write-ahead log":       {add("db.sqlite-wal", "\x37\x7f\x06\x82\x00"), false},
		"a removed file":              {func() error { return os.Remove("app.pid") }, false},
		"a rotated log":               {func() error { return os.Rename("logs/app.log", "logs/app.log.1") }, false},
		"another mode":                {func() error { return os.Chmod("logs/app.log", 0o600) }, false},
		"another mode of the folder":  {func() error { return os.Chmod(".", 0o711) }, false},
		"a new link":                  {func() error { return os.Symlink("a", "current") }, false},
		"two folders trade the names": {func() error { return swapNames("a", "b") }, false},
	} {
		t.Run(name, func(t *testing.T) {
			dir, listing := newListedVolume(t, map[string]string{
				"logs/app.log":   "starting\n",
				"logs/long.log":  strings.Repeat("line\n", 100_000),
				"logs/empty.log": "",
				"appendonly.aof": "*1\r\n$4\r\nPING\r\n",
				"rows.jsonl":     "{\"id\":1}\n",
				"app.pid":        "7\n",
				"db.sqlite":      "SQLite format 3\x00",
				"a/data":         "\x00a",
				"b/data":         "\x00b",
			})

			t.Chdir(dir)
			if err := c.change(); err != nil {
				t.Fatal(err)
			}
			if err := listing.CheckOnlyAppended(t.Context()); (err == nil) != c.passes {
				t.Errorf("got the error %v, want none: %t", err, c.passes)
			}
		})
	}
}

func swapNames(a, b string) error {
	return unix.Renameat2(unix.AT_FDCWD, a, unix.AT_FDCWD, b, unix.RENAME_EXCHANGE)
}

func TestALogIsHashedBeforeNewerFiles(t *testing.T) {
	files := map[string]string{"logs/app.log": "starting\n"}
	for i := range 2 * maxOpenedFiles {
		files[fmt.Sprint("sessions/", i)] = "text"
	}

	if _, listing := newListedVolume(t, files); listing.files["logs/app.log"].hash == 0 {
		t.Error("the log has no hash")
	}
}

func TestASingleFileCanBeMarked(t *testing.T) {
	dir, _ := newListedVolume(t, map[string]string{"app.log": "starting\n"})
	link := filepath.Join(dir, "link")
	if err := os.Symlink("app.log", link); err != nil {
		t.Fatal(err)
	}

	mark, err := NewMark(link) // the listing's mark was later than the file already
	if err != nil {
		t.Fatal(err)
	}
	if changed, err := mark.Find(t.Context(), 1); err != nil || len(changed) > 0 {
		t.Errorf("before a write: got %q and %v, want no change", changed, err)
	}

	if err := os.WriteFile(link, []byte("new"), 0); err != nil {
		t.Fatal(err)
	}
	if changed, err := mark.Find(t.Context(), 1); err != nil || len(changed) != 1 {
		t.Errorf("after a write: got %q and %v, want a change", changed, err)
	}
}

// BenchmarkList has about the files of a WordPress, and a large log.
func BenchmarkList(b *testing.B) {
	files := map[string]string{"logs/app.log": strings.Repeat("a line of a log\n", 50<<20/16)}
	for i := range 3000 {
		files[fmt.Sprintf("code/%d/%d.php", i/20, i)] = strings.Repeat("<?php\n", 3000)
	}

	_, listing := newListedVolume(b, files)
	for b.Loop() {
		if _, err := listing.mark.List(b.Context()); err != nil {
			b.Fatal(err)
		}
	}
}
