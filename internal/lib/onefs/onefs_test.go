package onefs_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"shoal.dev/shoal/internal/lib/onefs"
	"shoal.dev/shoal/test/mounttest"
)

func TestRemoveAllDeletesATreeButFollowsNoLink(t *testing.T) {
	tree, other := filepath.Join(t.TempDir(), "tree"), t.TempDir()
	for _, err := range []error{
		os.MkdirAll(tree+"/a/b", 0o700),
		os.WriteFile(tree+"/a/f", nil, 0o600),
		os.WriteFile(other+"/f", nil, 0o600),
		os.Symlink(other, tree+"/link"),
		onefs.RemoveAll(tree),
		onefs.RemoveAll(tree),
		onefs.RemoveAll(tree + "/a"),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}

	if _, err := os.Lstat(tree); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v, want the tree to be gone", err)
	}
	if _, err := os.Stat(other + "/f"); err != nil {
		t.Error(err)
	}
}

func TestRemoveAllStopsAtAMount(t *testing.T) {
	for _, below := range []string{".", "a/b"} {
		tree := filepath.Join(t.TempDir(), "tree")
		point := filepath.Join(tree, below)
		disk := mounttest.Mount(t, point)

		err := onefs.RemoveAll(tree)
		if mount, ok := errors.AsType[*onefs.MountError](err); !ok || mount.Path != point {
			t.Errorf("got %v, want an error that names %s", err, point)
		}
		disk.WantIntact()
	}
}
