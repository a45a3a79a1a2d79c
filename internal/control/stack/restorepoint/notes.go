package restorepoint

import (
	"fmt"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/text"
)

// recentRemoval is for how long a plan points to the backups of a removed volume. They are kept for ever.
const recentRemoval = 7 * 24 * time.Hour

// describeRecreatedVolumes returns the plan's notes on volumes that had data before they were removed. After
// `compose down -v` and a deploy, the newest backups are those of the new volumes. Their size proves nothing, since an
// empty database may be as large as a small one.
func (s *BackupSearch) describeRecreatedVolumes(p *Point) (notes []string) {
	var last time.Time
	for _, v := range s.listVolumes() {
		earlier := s.findBackupOfPredecessor(v.Backup)
		isSuspect := earlier.Size > 0 && v.Backup.At.Sub(earlier.At) < recentRemoval
		if !isSuspect || len(listMounters(p.Revision, v.record)) == 0 {
			continue
		}

		notes = append(notes, fmt.Sprintf("%s was removed and created again. This backup has %s, "+
			"and the last one before the removal has %s.",
			v.record.Name, text.Size(v.Backup.Size), text.Size(earlier.Size)))
		if earlier.At.After(last) {
			last = earlier.At
		}
	}

	if len(notes) == 0 {
		return nil
	}
	return append(notes, "For the data from before the removal, use --at "+last.UTC().Format(time.RFC3339)+".")
}

// findBackupOfPredecessor returns the last backup of an earlier volume with the same name and user, or a zero one.
func (s *BackupSearch) findBackupOfPredecessor(chosen cluster.Backup) (last cluster.Backup) {
	for _, backups := range s.backups {
		for _, b := range backups {
			isPredecessor := b.Volume == chosen.Volume && b.Slot == chosen.Slot && b.VolumeID != chosen.VolumeID
			if isPredecessor && !b.Incomplete && b.At.Before(chosen.At) && b.At.After(last.At) {
				last = b
			}
		}
	}
	return last
}
