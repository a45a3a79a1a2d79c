package durable_test

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/durable/durabletest"
)

func TestPowerCutLeavesOldOrNew(t *testing.T) {
	root := t.TempDir()
	disk := durabletest.Watch(t, root)
	read := func(dir string) string {
		data, err := os.ReadFile(dir + "/a/b/file")
		if err != nil {
			return "missing"
		}
		return string(data)
	}

	if err := durable.MkdirAll(root+"/a/b", 0o700); err != nil {
		t.Fatal(err)
	}

	for _, want := range []string{"old", "new"} {
		if err := durable.WriteFile(root+"/a/b/file", []byte(want)); err != nil {
			t.Fatal(err)
		}

		if got := read(disk.Cut()); got != want {
			t.Errorf("wrote %q, found %q", want, got)
		}
	}

	err := durable.Write(root+"/a/b/file", 0o600, func(io.Writer) error { return io.ErrShortWrite })
	left, _ := os.ReadDir(root + "/a/b")
	if !errors.Is(err, io.ErrShortWrite) || read(root) != "new" || len(left) != 1 {
		t.Errorf("a failed write returned %v and left %v", err, left)
	}

	if err := durable.Remove(root + "/a/b/file"); err != nil || read(disk.Cut()) != "missing" {
		t.Errorf("the removal did not last: %v", err)
	}

	for _, dir := range disk.AllCuts() {
		if got := read(dir); got != "missing" && got != "old" && got != "new" {
			t.Errorf("a cut left %q", got)
		}
	}
}

func TestNewerFormatIsRefused(t *testing.T) {
	path := filepath.Join(t.TempDir(), "record")
	for _, v := range []map[string]int{{}, {"N": 7}} {
		if err := durable.Format(2).Write(path, v); err != nil {
			t.Fatal(err)
		}

		var got struct{ N int }
		err := durable.Format(1).Read(path, &got)
		if err == nil || !strings.Contains(err.Error(), path+" has format 2") {
			t.Errorf("older code: %v", err)
		}

		if err := durable.Format(2).Read(path, &got); err != nil || got.N != v["N"] {
			t.Errorf("read %v, %v", got, err)
		}
	}
}
