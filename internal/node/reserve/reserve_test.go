package reserve

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/test/need"
)

// testDisk is a small file system with a complete reserve, and a program that can fill it.
type testDisk struct {
	*Reserve
	t        *testing.T
	hog      stock
	isPaused bool
}

// onFullDisks runs a test on a disk without bytes, and on one without inodes.
func onFullDisks(t *testing.T, test func(*testing.T, *testDisk)) {
	need.Root(t)
	for _, resource := range []string{"bytes", "inodes"} {
		t.Run(resource, func(t *testing.T) {
			dir := t.TempDir()
			if err := unix.Mount("none", dir, "tmpfs", 0, "size=24m,nr_inodes=3000"); err != nil {
				t.Skip("mounting a small disk: ", err)
			}
			t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })

			synctest.Test(t, func(t *testing.T) {
				d := &testDisk{t: t, hog: spaceFile(filepath.Join(dir, "hog"))}
				if resource == "inodes" {
					d.hog = findEmptyFiles(dir)
				}

				d.boot(dir)
				d.runHog()
				test(t, d)
			})
		})
	}
}

func (d *testDisk) boot(dir string) {
	d.Reserve = Open(dir, slog.New(slog.DiscardHandler))
	d.bytes.target, d.inodes.target = 8*portionBytes, 8*portionInodes
	d.Pause = func(_ context.Context, op func() error) error {
		d.isPaused = true
		defer func() { d.isPaused = false }()
		return op()
	}
	if err := d.refill(); err != nil {
		d.t.Fatal(err)
	}
}

func (d *testDisk) runHog() {
	for !d.isPaused {
		if err := d.hog.resize(1 << 30); !errors.Is(err, unix.EINTR) {
			return
		}
	}
}

func (d *testDisk) write() error {
	f, err := os.CreateTemp(d.dataRoot, "container")
	if err != nil {
		return err
	}
	defer f.Close()

	_, err = f.Write(make([]byte, allocationStep))
	return err
}

func (d *testDisk) writeBesideHog() error {
	d.runHog()
	return d.write()
}

func TestAFullDiskLendsWithoutPausesAndRefills(t *testing.T) {
	onFullDisks(t, func(t *testing.T, d *testDisk) {
		if err := d.write(); !errors.Is(err, unix.ENOSPC) {
			t.Fatalf("without the reserve: got %v, want ENOSPC", err)
		}
		for i := range 20 {
			if err := d.Lend(t.Context(), Start, d.write); err != nil || d.pauses > 0 {
				t.Fatalf("start %d: got %v and %d pauses, want neither", i, err, d.pauses)
			}
		}

		if err := d.hog.resize(0); err != nil {
			t.Fatal(err)
		}
		if err := d.refill(); err != nil || d.bytes.missing()+d.inodes.missing() > 0 {
			t.Errorf("got %v, and %d bytes and %d inodes missing", err, d.bytes.missing(), d.inodes.missing())
		}
	})
}

func TestAProgramThatKeepsWritingGetsOnePortion(t *testing.T) {
	onFullDisks(t, func(t *testing.T, d *testDisk) {
		if err := d.Lend(t.Context(), Start, d.writeBesideHog); !errors.Is(err, unix.ENOSPC) {
			t.Fatalf("the first start: got %v, want ENOSPC", err)
		}
		for i := range 20 {
			if err := d.Lend(t.Context(), Start, d.writeBesideHog); err != nil {
				t.Fatalf("start %d: %v", i, err)
			}
			d.runHog()
		}

		d.pauses = maxPauses
		if err := d.Lend(t.Context(), Start, d.writeBesideHog); err == nil || d.pauses > maxPauses {
			t.Errorf("got %v and %d pauses, want a failure and no further pause", err, d.pauses)
		}
	})
}

func TestACrashLoopLeavesRoomForRemovalsAndTheNextBoot(t *testing.T) {
	onFullDisks(t, func(t *testing.T, d *testDisk) {
		for range 20 {
			_ = d.Lend(t.Context(), Start, d.writeBesideHog)
			time.Sleep(contentionWindow)
		}
		if err := d.Retry(t.Context(), Remove, d.write); err != nil {
			t.Errorf("a removal: %v", err)
		}

		d.runHog()
		d.boot(d.dataRoot)
		if err := d.Lend(t.Context(), Start, d.write); err != nil {
			t.Errorf("a start after a reboot: %v", err)
		}
	})
}

// On btrfs, a removal needs room in containerd's database, whose services keep only the text of an error.
func TestRetryAfterAnErrorOfContainerd(t *testing.T) {
	onFullDisks(t, func(t *testing.T, d *testDisk) {
		held := d.bytes.held()
		_ = d.Retry(t.Context(), Remove, func() error { return errdefs.ErrNotFound })
		if got := d.bytes.held(); got != held {
			t.Errorf("the reserve has %d bytes after an error with another cause, want %d", got, held)
		}

		remove := func() error { return errgrpc.ToNative(errgrpc.ToGRPC(d.write())) }
		if err := d.Retry(t.Context(), Remove, remove); err != nil {
			t.Errorf("got %v, want a removal with room from the reserve", err)
		}
	})
}
