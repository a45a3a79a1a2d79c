package volume

import (
	"errors"
	"os"
	"slices"
	"sync"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/durable/durabletest"
)

func TestFormat1(t *testing.T) {
	e, err := openTestStore(t, "testdata/format-1").find("scratch")
	if err != nil {
		t.Fatal(err)
	}

	durabletest.CheckSpecimen(t, "testdata/format-1/scratch/volume.json", e.record)
}

func TestPowerCutAtEveryWrite(t *testing.T) {
	root, image := t.TempDir(), t.TempDir()
	if err := os.WriteFile(image+"/f", []byte("seeded"), 0o600); err != nil {
		t.Fatal(err)
	}

	stateOf := func(dir string) string {
		e, err := openTestStore(t, dir).find("data")
		if err != nil {
			return "missing"
		}
		if empty, _ := isEmpty(dir + "/data/_data"); empty && e.damage == nil {
			return "empty"
		}

		data, _ := os.ReadFile(dir + "/data/_data/f")
		return string(data)
	}

	disk := durabletest.Watch(t, root)
	survives := func(want string, err error) {
		if got := stateOf(disk.Cut()); err != nil || got != want {
			t.Fatalf("the volume is %q, want %q: %v", got, want, err)
		}
	}

	s := openTestStore(t, root)
	e, err := s.getOrCreate(t.Context(), volume.CreateRequest{Name: "data"}, "", "")
	survives("empty", err)
	survives("seeded", s.seed(t.Context(), e.Name, "", image))
	survives("missing", s.Remove(t.Context(), "data", false))

	for _, dir := range disk.AllCuts() {
		if got := stateOf(dir); got != "missing" && got != "empty" && got != "seeded" {
			t.Errorf("a cut left %q", got)
		}
	}
}

func TestDamagedRecordCostsItsVolume(t *testing.T) {
	for _, bad := range durabletest.BadRecords() {
		dir := durabletest.Copy(t, "testdata/format-1")
		if err := errors.Join(os.Mkdir(dir+"/torn", 0o700), os.WriteFile(dir+"/stray", nil, 0o600)); err != nil {
			t.Fatal(err)
		}

		if err := os.WriteFile(dir+"/torn/volume.json", []byte(bad), 0o600); err != nil {
			t.Fatal(err)
		}

		reports := 0
		s, err := Open(dir, func(string, string, map[string]string) {}, func(durable.Damage) { reports++ })
		if err != nil || reports != 1 {
			t.Fatalf("%q: %d reports, %v", bad, reports, err)
		}

		if err := s.mountOne(t.Context(), "c1", container.MountPoint{Name: "torn"}); !errdefs.IsConflict(err) {
			t.Errorf("%q: mount: %v", bad, err)
		}

		pruned, err := s.Prune(t.Context(), map[string][]string{"all": {"1"}})
		if err != nil || !slices.Equal(pruned.VolumesDeleted, []string{"scratch"}) {
			t.Errorf("%q: pruned %v, %v", bad, pruned, err)
		}

		if err := s.Remove(t.Context(), "torn", false); err != nil {
			t.Fatal(err)
		}
	}
}

func TestCreateDuringRemove(t *testing.T) {
	s := openTestStore(t, t.TempDir())
	var removals sync.WaitGroup
	defer removals.Wait()

	for range 30 {
		removals.Go(func() { _ = s.Remove(t.Context(), "data", true) })
		if _, err := s.Create(t.Context(), volume.CreateRequest{Name: "data"}); err != nil {
			t.Fatal(err)
		}
	}
}
