package volume

import (
	"os"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/volume"
)

func TestNamingOutlastsAPowerCut(t *testing.T) {
	dir := t.TempDir()
	open := func() *Store {
		s, err := Open(dir, func(string, string, map[string]string) {}, nil)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}

	s := open()
	anonymous, err := s.Create(t.Context(), volume.CreateRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Name(anonymous.Name, "db", map[string]string{"a": "b"}); err != nil {
		t.Fatal(err)
	}
	if err := s.Name("db", "other", nil); !errdefs.IsNotFound(err) {
		t.Errorf("got %v for a volume that has a name, want NotFound", err)
	}

	// Only the record has reached the disk.
	if err := os.Rename(s.volumeDir("db"), s.volumeDir(anonymous.Name)); err != nil {
		t.Fatal(err)
	}
	all, err := open().List(t.Context(), nil)
	if err != nil || len(all) != 1 || all[0].Name != "db" || len(all[0].Labels) != 1 {
		t.Errorf("got %+v and the error %v, want db with its one label", all, err)
	}
}
