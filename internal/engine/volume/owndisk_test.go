package volume

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/test/mounttest"
)

func TestNoRemovalErasesAMountedDisk(t *testing.T) {
	removals := map[string]func(*testing.T, *Store, Info) error{
		"remove":  func(t *testing.T, s *Store, v Info) error { return s.Remove(t.Context(), v.Name, true) },
		"discard": func(_ *testing.T, s *Store, v Info) error { return s.Discard(v, "") },
		"reuse":   func(_ *testing.T, s *Store, v Info) error { return s.Discard(v, s.CopiesDir()+"/reused") },
	}

	for name, remove := range removals {
		for _, below := range []string{".", "_data", "_data/wal"} {
			t.Run(name+" "+below, func(t *testing.T) {
				s, dir := newCopy(t)
				installAndPutAside(t, s, dir)
				point := filepath.Join(s.volumeDir("db@2"), below)
				disk := mounttest.Mount(t, point)

				err := remove(t, s, s.Stamped()[0])
				if !errdefs.IsConflict(err) || !strings.Contains(err.Error(), point) || len(s.Stamped()) != 1 {
					t.Errorf("got %v and the volumes %+v, want a refusal that names %s", err, s.Stamped(), point)
				}
				disk.WantIntact()
			})
		}
	}
}

// Version 0.6.0 leaves such a folder when it tries to remove a volume with a mount.
func TestLeftoverWithAMountedDiskIsNotErased(t *testing.T) {
	dir := t.TempDir()
	point := dir + "/.gone-1/v/_data"
	disk := mounttest.Mount(t, point)

	var got durable.Damage
	if _, err := Open(dir, nil, func(d durable.Damage) { got = d }); err != nil {
		t.Fatal(err)
	}

	if want := "umount " + point; got.Remedy != want {
		t.Errorf("got the remedy %q, want %q", got.Remedy, want)
	}
	disk.WantIntact()
}

func TestAVolumeOnItsOwnDiskIsNotReplaceable(t *testing.T) {
	wantRefusal := func(t *testing.T, s *Store, path string) {
		t.Helper()
		if err := s.CheckReplaceable("db"); err == nil || !strings.Contains(err.Error(), path+")") {
			t.Errorf("got %v, want a refusal that names %s", err, path)
		}
		if err := s.CheckReplaceable("d"); err != nil {
			t.Errorf("another volume: %v", err)
		}
	}

	for _, below := range []string{".", "_data", "_data/wal"} {
		t.Run("a mount at "+below, func(t *testing.T) {
			s, _ := newNotedVolume(t)
			point := filepath.Join(s.volumeDir("db"), below)
			mounttest.Mount(t, point)
			wantRefusal(t, s, point)
		})
	}

	t.Run("a link", func(t *testing.T) {
		s, v := newNotedVolume(t)
		if err := os.RemoveAll(v.Dir); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(t.TempDir(), v.Dir); err != nil {
			t.Fatal(err)
		}
		wantRefusal(t, s, v.Dir)
	})
}
