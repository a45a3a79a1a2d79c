// Package mounttest mounts a user's disk for a test.
package mounttest

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/test/need"
)

// Disk is a folder that a test has mounted elsewhere. It holds one file, f.
type Disk struct {
	t   *testing.T
	dir string
}

// Mount creates the directory point, and mounts a new disk there until the test ends. It needs root.
func Mount(t *testing.T, point string) Disk {
	t.Helper()
	need.Root(t)

	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "f"), []byte("on the disk"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(point, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount(dir, point, "", unix.MS_BIND, ""); err != nil {
		need.Missing(t, "cannot mount a folder: %v", err)
	}

	// The descriptor finds the mount even after a rename above it.
	mounted, err := os.Open(point)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		defer mounted.Close()
		if err := unix.Unmount(fmt.Sprint("/proc/self/fd/", mounted.Fd()), unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return Disk{t, dir}
}

// WantIntact fails the test if the disk has lost its file.
func (d Disk) WantIntact() {
	d.t.Helper()
	if _, err := os.Stat(filepath.Join(d.dir, "f")); err != nil {
		d.t.Errorf("the mounted disk was erased: %v", err)
	}
}
