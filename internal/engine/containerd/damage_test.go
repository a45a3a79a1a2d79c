package containerd

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
)

func TestOnlyCorruptionCostsContainers(t *testing.T) {
	const (
		meta      = "containerd/io.containerd.metadata.v1.bolt/meta.db"
		snapshots = "containerd/io.containerd.snapshotter.v1.overlayfs/metadata.db"
		cache     = "build/cache.db"
	)
	corrupt := func(path string) error { return os.Truncate(path, 100) }
	unreadable := func(path string) error { // a directory opens, but every read fails
		return errors.Join(os.Remove(path), os.MkdirAll(filepath.Join(path, "entry"), 0o700))
	}
	inUse := func(path string) error {
		f := must(os.Open(path))
		t.Cleanup(func() { f.Close() })
		return errors.Join(unix.Flock(int(f.Fd()), unix.LOCK_EX), corrupt(path))
	}

	for _, tc := range []struct {
		name, file   string
		change       func(path string) error
		starts, kept bool
	}{
		{"healthy", meta, func(string) error { return nil }, true, true},
		{"in use", meta, inUse, true, true},
		{"unreadable", meta, unreadable, false, true},
		{"missing", "containerd", os.RemoveAll, false, true},
		{"corrupt", meta, corrupt, true, false},
		{"empty", snapshots, func(path string) error { return os.Truncate(path, 0) }, true, false},
		{"unreadable", cache, unreadable, true, true},
		{"corrupt", cache, corrupt, true, true},
	} {
		cfg := Config{Root: t.TempDir()}
		err := os.MkdirAll(cfg.containerDir("c0ffee"), 0o700)
		for _, name := range []string{meta, snapshots, cache} {
			path := filepath.Join(cfg.Root, name)
			err = errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700), must(bbolt.Open(path, 0o600, nil)).Close())
		}
		if err := errors.Join(err, tc.change(filepath.Join(cfg.Root, tc.file))); err != nil {
			t.Fatal(err)
		}

		err = cfg.setAsideDamage()
		if kept := exists(cfg.containerDir("c0ffee")); (err == nil) != tc.starts || kept != tc.kept {
			t.Errorf("%s is %s: error %v, container kept: %t", tc.file, tc.name, err, kept)
		}
	}
}
