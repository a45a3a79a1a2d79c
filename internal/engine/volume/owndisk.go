package volume

import (
	"io/fs"
	"os"
	"path/filepath"

	"github.com/containerd/errdefs"
	"github.com/moby/sys/mountinfo"

	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/onefs"
)

// A user may mount a disk at a volume's folder, at its _data or inside the data, or put a link in place of the first
// two. This file decides what that rules out:
//
//   - Other data does not take the volume's place. It would be on the system disk, and the next boot would mount the
//     user's disk over it.
//   - Nothing behind a mount is deleted, even if a user removes the volume.
//
// Such a volume can still be put aside, since that deletes nothing and stops a stale node's tasks.

// OwnDisk is a mount or a link that a user has put into a volume's folder. The zero value means that there is none.
type OwnDisk struct {
	Path   string
	IsLink bool
	// IsWholeFolder means that the volume's folder is the mount point, so that it cannot even be renamed.
	IsWholeFolder bool
}

// FindOwnDisk returns the outermost mount in the folder for the named volume, or else a link. The volume need not
// exist. A file system that the volume's options name does not count.
func (s *Store) FindOwnDisk(name string) (OwnDisk, error) {
	if e, _ := s.find(name); s.dir == "" || (e != nil && e.hasBacking()) {
		return OwnDisk{}, nil
	}

	point, err := s.findMount(name)
	if err != nil || point != "" {
		return OwnDisk{Path: point, IsWholeFolder: point == s.volumeDir(name)}, err
	}

	for _, path := range []string{s.volumeDir(name), s.dataDir(name)} {
		if info, err := os.Lstat(path); err == nil && info.Mode()&fs.ModeSymlink != 0 {
			return OwnDisk{Path: path, IsLink: true}, nil
		}
	}
	return OwnDisk{}, nil
}

// findMount returns the outermost mount point at or below a volume's folder, or "". It does not access the mounts,
// which would block if their server is down.
func (s *Store) findMount(name string) (string, error) {
	root, err := filepath.EvalSymlinks(s.dir)
	if err != nil {
		return "", err
	}

	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(filepath.Join(root, name)))
	if err != nil || len(mounts) == 0 {
		return "", err
	}

	outermost := mounts[0].Mountpoint
	for _, m := range mounts {
		outermost = min(outermost, m.Mountpoint)
	}
	return filepath.Join(s.dir, outermost[len(root):]), nil
}

// CheckReplaceable returns an error if other data cannot take the place of the named volume.
func (s *Store) CheckReplaceable(name string) error {
	disk, err := s.FindOwnDisk(name)
	if err != nil || disk.Path == "" {
		return err
	}

	kind := "mount"
	if disk.IsLink {
		kind = "link"
	}
	return ledger.Errorf(errdefs.ErrConflict,
		"volume %s has a disk of its own (the %s %s), and Shoal cannot replace the data there", name, kind, disk.Path)
}

// DescribeDetaching returns the steps with which a user takes the named volume off its own disk.
func (s *Store) DescribeDetaching(name string, disk OwnDisk) string {
	step := "unmount the disk"
	if disk.IsLink {
		step = "put an empty folder in place of the link"
	}

	switch disk.Path {
	case s.volumeDir(name): // the volume's record is on that disk too
		return "move the volume's folder to the disk that has " + s.dir
	case s.dataDir(name):
		return step + ", delete " + s.diskFile(name)
	}
	return step
}

// checkNoMount returns an error if something is mounted in a volume's folder. It precedes a deletion, which would
// otherwise stop halfway.
func (s *Store) checkNoMount(name string) error {
	point, err := s.findMount(name)
	if err != nil || point == "" {
		return err
	}
	return ledger.Errorf(errdefs.ErrConflict, "%s", &onefs.MountError{Path: point})
}
