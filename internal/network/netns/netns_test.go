package netns_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/test/need"
)

// mountPoint returns a path for a namespace that is removed with the test.
func mountPoint(t *testing.T) string {
	t.Helper()
	need.Root(t)

	path := filepath.Join(t.TempDir(), "ns")
	t.Cleanup(func() { must(t, netns.Remove(path)) })
	return path
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// identify returns a function that stores the identity of its thread's namespace in id.
func identify(id *string) func() error {
	return func() (err error) {
		*id, err = os.Readlink("/proc/thread-self/ns/net")
		return err
	}
}

func TestLifecycle(t *testing.T) {
	path := mountPoint(t)
	var before, created, entered, after string
	must(t, identify(&before)())
	must(t, netns.Create(path, identify(&created)))
	if !netns.Exists(path) {
		t.Error("the namespace does not exist after Create")
	}

	ns, err := netns.Open(path)
	must(t, err)
	defer ns.Close()

	must(t, netns.Remove(path))
	if _, err := netns.Open(path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Open after Remove: %v", err)
	}

	// An open namespace outlives its mount.
	must(t, ns.Do(identify(&entered)))
	must(t, identify(&after)())
	if created == before || entered != created || after != before {
		t.Errorf("before %s, created %s, entered %s, after %s", before, created, entered, after)
	}
}

func TestFailedSetupLeavesNoNamespace(t *testing.T) {
	path := mountPoint(t)
	failure := errors.New("setup failed")
	if err := netns.Create(path, func() error { return failure }); !errors.Is(err, failure) {
		t.Errorf("Create: %v", err)
	}

	if netns.Exists(path) {
		t.Error("the namespace exists")
	}
}
