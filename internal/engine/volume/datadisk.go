package volume

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/containerd/errdefs"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/durable"
)

const (
	// diskFileName lies beside _data. It is a file of its own so that a user can remove it, to accept what is there.
	diskFileName = "disk.json"
	diskFormat   = durable.Format(1)
)

// diskNote describes the directory in which a stamped volume's data was last seen. A user may mount or link a disk at
// _data, and a boot without that disk leaves another directory under the same name.
//
// It has no device number and no ID of a file system, because those can change with a boot.
type diskNote struct {
	// ID is the stamp's. A note of an earlier record does not count.
	ID    string
	Inode uint64
	// Born is when the directory was created, in nanoseconds since 1970, or 0 if its file system does not say.
	Born int64 `json:",omitempty"`
	// Apart means that it is a mount point, or on another file system than the volume's directory.
	Apart bool `json:",omitempty"`
	// Filled means that it has files.
	Filled bool `json:",omitempty"`
}

func (n diskNote) isSameDir(other diskNote) bool {
	return n.Inode == other.Inode && n.Born == other.Born
}

// describeLoss returns why the directory now cannot be taken for the noted one, or "". Another directory with files
// passes, since a user has copied them there, unless it looks like what a missing or a returning disk uncovers.
func (n diskNote) describeLoss(now diskNote) string {
	switch {
	case n.isSameDir(now):
		return ""
	case n.Apart && !now.Apart:
		return "is no longer on a disk of its own"
	case n.Filled && !now.Filled:
		return "has become an empty directory"
	case n.Filled && now.Apart && now.Born != 0 && now.Born < n.Born:
		return "is covered by an older directory"
	}

	return ""
}

// CheckDisk returns an error if the data of the stamped volume v is not where it was last seen. From the first call
// on, no container starts with the volume in that case.
func (s *Store) CheckDisk(v Info) error {
	if s.dir == "" || v.External {
		return nil
	}

	// The lock is held during a freeze, so the usual case does without.
	if noted, now, err := s.compareDisk(v.Name, v.ID); err == nil && noted == now {
		return nil
	}

	e, err := s.find(v.Name)
	if err != nil {
		return err
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	if e.removed {
		return ledger.Errorf(errdefs.ErrNotFound, "get %s: no such volume", v.Name)
	}

	_, now, err := s.compareDisk(v.Name, v.ID)
	if err == nil {
		_ = diskFormat.Write(s.diskFile(v.Name), now) // a full disk must not stop the volume; the next call tries again
	}

	return err
}

// ExpectFiles notes that v has had files, unless its disk is noted already. An empty directory then counts as a
// missing disk.
func (s *Store) ExpectFiles(v Info) error {
	e, err := s.lockUnchanged(v)
	if err != nil {
		return err
	}
	defer e.mu.Unlock()

	if s.dir == "" || v.External || s.readDiskNote(v.Name).ID == v.ID {
		return nil
	}
	return diskFormat.Write(s.diskFile(v.Name), diskNote{ID: v.ID, Filled: true})
}

// ForgetDisk lets containers start with whatever is in the volume's directory.
func (s *Store) ForgetDisk(v Info) error {
	if _, err := os.Lstat(s.diskFile(v.Name)); s.dir == "" || err != nil {
		return nil
	}
	return durable.Remove(s.diskFile(v.Name))
}

// admitDisk returns an error if a container would not find the data that [Store.CheckDisk] has noted.
func (s *Store) admitDisk(e *entry) error {
	if s.dir == "" || e.Stamp.ID == "" || isAside(e.Name) || s.readDiskNote(e.Name).ID != e.Stamp.ID {
		return nil
	}

	_, _, err := s.compareDisk(e.Name, e.Stamp.ID)
	return err
}

func (s *Store) diskFile(name string) string { return filepath.Join(s.volumeDir(name), diskFileName) }

// readDiskNote returns the zero value if there is no readable note.
func (s *Store) readDiskNote(name string) (n diskNote) {
	if diskFormat.Read(s.diskFile(name), &n) != nil {
		return diskNote{}
	}
	return n
}

// compareDisk returns a volume's note and what it should say now, or an error if the data is not there.
func (s *Store) compareDisk(name, id string) (noted, now diskNote, err error) {
	dir := s.dataDir(name)
	noted = s.readDiskNote(name)
	if noted.ID != id {
		noted = diskNote{}
	}

	now, err = describeDisk(dir)
	if err != nil {
		return noted, now, ledger.Errorf(errdefs.ErrUnavailable,
			"the data of volume %s cannot be read (%v): mount its disk", name, err)
	}

	now.ID = id
	if loss := noted.describeLoss(now); loss != "" {
		return noted, now, ledger.Errorf(errdefs.ErrUnavailable,
			"the data of volume %s is not there: %s %s. Mount the right disk or, to go on with what is there now, "+
				"remove %s", name, dir, loss, s.diskFile(name))
	}

	return noted, now, nil
}

// describeDisk returns the note for dir, without an ID.
func describeDisk(dir string) (n diskNote, err error) {
	var st, parent unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, dir, 0, unix.STATX_INO|unix.STATX_BTIME, &st); err != nil {
		return n, &fs.PathError{Op: "stat", Path: dir, Err: err}
	}
	if err := unix.Statx(unix.AT_FDCWD, filepath.Dir(dir), 0, 0, &parent); err != nil {
		return n, &fs.PathError{Op: "stat", Path: filepath.Dir(dir), Err: err}
	}

	n.Inode = st.Ino
	if st.Mask&unix.STATX_BTIME != 0 {
		n.Born = st.Btime.Sec*1e9 + int64(st.Btime.Nsec)
	}

	otherDevice := st.Dev_major != parent.Dev_major || st.Dev_minor != parent.Dev_minor
	n.Apart = otherDevice || st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
	n.Filled, err = hasFiles(dir)
	return n, err
}

// hasFiles reports whether dir holds more than a new file system does.
func hasFiles(dir string) (bool, error) {
	f, err := os.Open(dir)
	if err != nil {
		return false, err
	}
	defer f.Close()

	names, err := f.Readdirnames(2)
	if errors.Is(err, io.EOF) {
		return false, nil
	}

	return slices.ContainsFunc(names, func(name string) bool { return name != "lost+found" }), err
}
