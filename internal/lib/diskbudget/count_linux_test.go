package diskbudget

import (
	"crypto/rand"
	"errors"
	"os"
	"testing"
)

func TestCount(t *testing.T) {
	root, data := t.TempDir(), make([]byte, mib)
	_, _ = rand.Read(data)
	err := errors.Join(
		os.MkdirAll(root+"/volumes/db", 0o700),
		os.WriteFile(root+"/volumes/db/file", data, 0o600),
		os.Link(root+"/volumes/db/file", root+"/volumes/db/link"),
		os.Symlink("volumes", root+"/symlink"),
		os.WriteFile(root+"/sparse", nil, 0o600),
		os.Truncate(root+"/sparse", gib),
	)
	if err != nil {
		t.Fatal(err)
	}

	shop := Account{InVolumes, "shop"}
	got, err := Count(t.Context(), root, Layout{root + "/volumes/db": shop})
	other := got[Account{Category: InOther}]
	if err != nil || got[shop].Bytes/mib != 1 || got[shop].Inodes != 2 || other.Bytes >= mib || other.Inodes != 3 {
		t.Errorf("got %v and %v", got, err)
	}
}

func TestMeasure(t *testing.T) {
	dir := t.TempDir()
	if d, err := Measure(dir); err != nil || d.Size <= 0 || d.Percent() > 100 {
		t.Errorf("got %+v and %v", d, err)
	}
	if _, err := Measure(dir + "/missing"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a missing directory: got %v", err)
	}
}
