package ocispec

import (
	"path/filepath"
	"syscall"
	"testing"
)

// Any program may have a FIFO in /dev/shm, and runc refuses a rule for one.
func TestAFIFOInADirectoryIsNoDevice(t *testing.T) {
	dir := t.TempDir()
	if err := syscall.Mkfifo(filepath.Join(dir, "fifo"), 0o600); err != nil {
		t.Fatal(err)
	}

	if got, err := findDevices(dir, "/dev/in"); err == nil {
		t.Errorf("got %+v, want no devices", got)
	}
}
