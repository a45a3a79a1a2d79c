package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/containerd/errdefs"
	"github.com/moby/sys/mountinfo"

	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/onefs"
)

// A user may mount a disk at a volume's folder, at its _data or inside the data, or put a link in place of the first
// two. This file decides what that rules out:
//
//   - No other folder takes the volume's place. It would be on the system disk, and the next boot would mount the
//     user's disk over it. A restore writes to the disk instead.
//   - Nothing behind a mount is deleted, even if a user removes the volume.
//
// Such a volume can still be put aside, since that deletes nothing and stops a stale node's tasks.

// OwnDisk is a mount or a link that a user has put into a volume's folder. The zero value means that there is none.
type OwnDisk struct {
	Path   string
	IsLink bool
	// IsWholeFolder means that the volume's folder is the mount point, so that it cannot even be renamed.
	IsWholeFolder bool
	// IsInsideData means that the disk holds only a part of the volume's files.
	IsInsideData bool
}

// DataDir describes the directory that has a volume's files.
type DataDir struct {
	Path string
	// ID tells the directory from another that is mounted at the same path.
	ID       string
	HasFiles bool
}

// FindOwnDisk returns the outermost mount in the folder for the named volume, or else a link. The volume need not
// exist. A file system that the volume's options name does not count.
func (s *Store) FindOwnDisk(name string) (OwnDisk, error) {
	if e, _ := s.find(name); s.dir == "" || (e != nil && e.hasBacking()) {
		return OwnDisk{}, nil
	}

	if _, err := os.Lstat(s.volumeDir(name)); errors.Is(err, fs.ErrNotExist) { // it spares reading the table of mounts
		return OwnDisk{}, nil
	}

	point, err := s.findMount(name)
	if err != nil || point != "" {
		isWhole, isData := point == s.volumeDir(name), point == s.dataDir(name)
		return OwnDisk{Path: point, IsWholeFolder: isWhole, IsInsideData: !isWhole && !isData}, err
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

// DescribeDataDir returns the directory for the named volume's files. The volume need not exist. If the directory does
// not either, the result has only the path.
func (s *Store) DescribeDataDir(name string) (DataDir, error) {
	dir := DataDir{Path: s.dataDir(name)}
	note, err := describeDisk(dir.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return dir, nil
	}

	dir.ID, dir.HasFiles = fmt.Sprint(note.Inode, "/", note.Born), note.Filled
	return dir, err
}

// InstallInPlace turns a folder in which a user has mounted a disk into a volume. The name must be free.
func (s *Store) InstallInPlace(name string, settings Settings, stamp Stamp) error {
	e := newInstalledEntry(name, settings, stamp)
	e.mu.Lock()
	defer e.mu.Unlock()

	if err := s.addEntry(e); err != nil {
		return err
	}

	err := durable.MkdirAll(s.dataDir(name), 0o755)
	if err == nil {
		err = recordFormat.Write(filepath.Join(s.volumeDir(name), recordFileName), e.record)
	}
	if err != nil {
		e.removed = true
		s.dropEntry(e)
		return err
	}

	s.report(name, "create", map[string]string{"driver": driverName})
	return nil
}

// CheckReplaceable returns an error if another folder cannot take the place of the named volume.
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
		"volume %s has a disk of its own (the %s %s), and Shoal does not swap the data there", name, kind, disk.Path)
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
