package volume

import (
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
