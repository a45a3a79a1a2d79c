package volume

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/lib/durable/durabletest"
)

func TestStampedFormat1(t *testing.T) {
	e, err := openTestStore(t, "testdata/format-1-stamped").find("db")
	if err != nil {
		t.Fatal(err)
	}

	durabletest.CheckSpecimen(t, "testdata/format-1-stamped/db/volume.json", e.record)
}

// newCopy returns a store and the directory of a copy in it.
func newCopy(t *testing.T) (*Store, string) {
	s := openTestStore(t, t.TempDir())
	dir := s.CopiesDir() + "/copy"
	if err := errors.Join(os.MkdirAll(dir+"/_data", 0o700), os.WriteFile(dir+"/_data/f", nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	return s, dir
}

func installAndPutAside(t *testing.T, s *Store, dir string) {
	if err := s.Install(dir, "db", Settings{}, Stamp{ID: "v", Epoch: 2, Closed: true}); err != nil {
		t.Fatal(err)
	}
	if name, err := s.PutAside(s.Stamped()[0], time.Now()); name != "db@2" || err != nil {
		t.Fatal(name, err)
	}
}

func TestPowerCutLosesNoData(t *testing.T) {
	s, dir := newCopy(t)
	disk := durabletest.Watch(t, s.dir)
	installAndPutAside(t, s, dir)

	for _, root := range disk.AllCuts() {
		data := root + "/_copies/copy/_data"
		for _, v := range openTestStore(t, root).Stamped() {
			data = v.Dir
			if v.Aside() == v.Closed {
				t.Errorf("a cut left %+v", v)
			}
		}

		if _, err := os.Stat(data + "/f"); err != nil {
			t.Error(err)
		}
	}
}

func TestDataAsideThatWasMountedStays(t *testing.T) {
	s, dir := newCopy(t)
	installAndPutAside(t, s, dir)
	before := s.Stamped()[0]

	m, parseErr := parseBind("db@2:/old", Host{})
	points, err := s.Claim(t.Context(), "c", []Mount{m})
	err = errors.Join(parseErr, err, s.Mount(t.Context(), "c", points), s.Release(t.Context(), "c", points, false))
	if err != nil {
		t.Fatal(err)
	}

	if s.Discard(before, "") == nil || s.Discard(s.Stamped()[0], "") == nil {
		t.Error("it was discarded")
	}
	if _, err := s.Create(t.Context(), volume.CreateRequest{Name: "db@3"}); !errdefs.IsInvalidArgument(err) {
		t.Errorf("creating such a name: %v", err)
	}
}
