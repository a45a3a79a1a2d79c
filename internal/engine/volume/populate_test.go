package volume

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/test/need"
)

func TestOnlyAnEmptyVolumeGetsItsOwner(t *testing.T) {
	need.Root(t)
	s := openTestStore(t, t.TempDir())
	for _, owner := range []string{"1000:100", "2000:200"} {
		options := &mount.VolumeOptions{Labels: map[string]string{labelOwner: owner}}
		asked := []mount.Mount{{Type: mount.TypeVolume, Source: "media", Target: "/m", VolumeOptions: options}}
		mounts, err := PlanMounts(&container.Config{}, &container.HostConfig{Mounts: asked}, Host{})
		if err != nil {
			t.Fatal(err)
		}

		points, err := s.Claim(t.Context(), owner, mounts)
		if err != nil {
			t.Fatal(err)
		}

		withEmptyImage := func(f func(string) error) error { return f(t.TempDir()) }
		if err := s.Populate(t.Context(), owner, mounts, points, withEmptyImage); err != nil {
			t.Fatal(err)
		}

		var st unix.Stat_t
		if err := unix.Stat(s.dataDir("media"), &st); err != nil || st.Uid != 1000 || st.Gid != 100 {
			t.Errorf("label %s: got %d:%d, %v; want 1000:100", owner, st.Uid, st.Gid, err)
		}
		if err := os.WriteFile(filepath.Join(s.dataDir("media"), "f"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// A container with nocopy may start before the one whose image has the files.
func TestAnEmptyVolumeIsSeededWhileAnotherContainerHasIt(t *testing.T) {
	need.Root(t)
	s := openTestStore(t, t.TempDir())
	asked := []mount.Mount{{Type: mount.TypeVolume, Source: "data", Target: "/app"}}
	mounts, err := PlanMounts(&container.Config{}, &container.HostConfig{Mounts: asked}, Host{})
	if err != nil {
		t.Fatal(err)
	}

	var points []container.MountPoint
	for _, id := range []string{"reader", "writer"} {
		if points, err = s.Claim(t.Context(), id, mounts); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.mountOne(t.Context(), "reader", points[0]); err != nil {
		t.Fatal(err)
	}

	// The reader's mount keeps showing this directory, even if another takes its name.
	seen, err := os.OpenRoot(s.dataDir("data"))
	if err != nil {
		t.Fatal(err)
	}
	defer seen.Close()

	image := t.TempDir()
	if err := errors.Join(os.Mkdir(image+"/app", 0o710), os.WriteFile(image+"/app/f", []byte("seed"), 0o600)); err != nil {
		t.Fatal(err)
	}

	withImage := func(f func(string) error) error { return f(image) }
	if err := s.Populate(t.Context(), "writer", mounts, points, withImage); err != nil {
		t.Fatal(err)
	}

	if text, err := seen.ReadFile("f"); string(text) != "seed" {
		t.Errorf("the reader sees %q (%v), want the image's file", text, err)
	}
	if info, err := seen.Stat("."); err != nil || info.Mode().Perm() != 0o710 {
		t.Errorf("got %v (%v), want the mode of the image's folder", info, err)
	}
}
