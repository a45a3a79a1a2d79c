package volume

import (
	"errors"
	"os"
	"testing"

	"github.com/moby/moby/api/types/volume"
)

// newNotedVolume returns the stamped volume db, whose disk was noted while it held the file f.
func newNotedVolume(t *testing.T) (*Store, Info) {
	s, dir := newCopy(t)
	err := s.Install(dir, "db", Settings{}, Stamp{ID: "v", Epoch: 2})
	if err := errors.Join(err, s.CheckDisk(s.Stamped()[0])); err != nil {
		t.Fatal(err)
	}
	return s, s.Stamped()[0]
}

func TestAnEmptiedVolumeStaysUsableAfterSeeding(t *testing.T) {
	s, v := newNotedVolume(t)
	emptyInImage := t.TempDir()
	if err := errors.Join(os.Remove(v.Dir+"/f"), s.seed(t.Context(), "db", "", emptyInImage)); err != nil {
		t.Fatal(err)
	}

	if err := s.CheckDisk(v); err != nil {
		t.Error(err)
	}
}

func TestALinkedDiskIsSeededInPlace(t *testing.T) {
	s, disk, image := openTestStore(t, t.TempDir()), t.TempDir(), t.TempDir()
	_, err := s.Create(t.Context(), volume.CreateRequest{Name: "db"})
	err = errors.Join(err, os.Remove(s.dataDir("db")), os.Symlink(disk, s.dataDir("db")),
		os.WriteFile(image+"/f", nil, 0o600), os.Chmod(image, 0o710), s.seed(t.Context(), "db", "", image))
	if err != nil {
		t.Fatal(err)
	}

	_, fileErr := os.Stat(disk + "/f")
	if st, err := os.Stat(disk); errors.Join(err, fileErr) != nil || st.Mode().Perm() != 0o710 {
		t.Errorf("the disk has %v, %v, %v; want the image's file and mode", st, err, fileErr)
	}
}

func TestAnEmptiedVolumeCanBeCopiedToANewDataRoot(t *testing.T) {
	s, v := newNotedVolume(t)
	err := errors.Join(os.Remove(v.Dir+"/f"), s.CheckDisk(v), os.Rename(v.Dir, v.Dir+".old"), os.Mkdir(v.Dir, 0o700))
	if err := errors.Join(err, s.CheckDisk(v)); err != nil {
		t.Error(err)
	}
}
