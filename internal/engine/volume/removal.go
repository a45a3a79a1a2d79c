package volume

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/onefs"
)

// WasRemoved reports whether a user has removed the volume that had this stamp's ID and epoch. A volume that is absent
// without that may be on a disk that is not mounted.
func (s *Store) WasRemoved(stamp Stamp) bool {
	_, err := os.Lstat(s.removalNote(stamp))
	return err == nil
}

// noteRemoval leaves the note for [Store.WasRemoved]. It follows the deletion, which makes room on a full disk. Without
// the note, tasks wait for a person, so an error loses nothing.
func (s *Store) noteRemoval(e *entry) {
	if s.dir != "" && e.Stamp.ID != "" && !isAside(e.Name) {
		_ = durable.WriteFile(s.removalNote(e.Stamp), nil)
	}
}

// removalNote returns a path in the directory of the volume's copy, with which the note is swept.
func (s *Store) removalNote(stamp Stamp) string {
	return filepath.Join(s.CopiesDir(), stamp.ID, fmt.Sprint("removed-", stamp.Epoch))
}

// removeLeftover deletes what an interrupted creation or removal has left in dir.
func removeLeftover(dir string, onDamage durable.DamageFunc) {
	err := onefs.RemoveAll(dir)
	if err == nil {
		return
	}

	remedy := "rm -r " + dir
	if mount, ok := errors.AsType[*onefs.MountError](err); ok { // rm would erase the disk
		remedy = "umount " + mount.Path
	}
	onDamage.Report(err, "a leftover of a volume still takes up space", remedy)
}
