package cluster

import (
	"fmt"
	"slices"
	"time"
)

// DataMark says which migrations a volume's data has seen, or which migrations a revision's code needs. Marks are
// ordered by time, because revision numbers start again after `stack rm`. The zero value means unknown.
type DataMark struct {
	// Revision is the number of the revision that ran the last migration, and At is when that migration succeeded. If
	// Revision is 0, only the age of the data is known, and At is the time of its last write.
	Revision int `json:",omitempty"`
	At       time.Time
}

// IsZero reports whether the mark is unknown.
func (m DataMark) IsZero() bool { return m.At.IsZero() }

// Lacks reports whether data with this mark is older than the migrations that the code needs.
func (m DataMark) Lacks(needed DataMark) bool { return !m.IsZero() && m.At.Before(needed.At) }

// DescribeMismatch returns how data with this mark differs from what the code needs, or "" if nothing shows a
// difference. The text continues the name of the data.
func (m DataMark) DescribeMismatch(needed DataMark) string {
	isOtherRevision := m.Revision != 0 && m.Revision != needed.Revision
	switch {
	case m.Lacks(needed) && m.Revision == 0:
		return fmt.Sprintf("is older than the migrations of revision %d, judging by its time", needed.Revision)
	case m.Lacks(needed):
		return fmt.Sprintf("has the migrations of revision %d, but the code needs the later ones of revision %d",
			m.Revision, needed.Revision)
	case isOtherRevision && !needed.IsZero():
		return fmt.Sprintf("has the migrations of revision %d, which are newer than the code", m.Revision)
	}
	return ""
}

// DataMark returns the backup's mark, or its time if it has no mark.
func (b Backup) DataMark() DataMark {
	if b.Mark.IsZero() {
		return DataMark{At: b.At.UTC()}
	}
	return b.Mark
}

// Ref returns the reference with which a volume is restored from this backup in the named repository.
func (b Backup) Ref(place string) BackupRef {
	return BackupRef{Place: place, ID: b.ID, Mark: b.DataMark()}
}

// RestoredData describes the earlier data that has replaced a volume's data.
type RestoredData struct {
	Mark DataMark
	// At is when the data was replaced, in swarm time.
	At time.Time
}

// NoteRestore records that the volume has been given earlier data with this mark.
func (v *Volume) NoteRestore(mark DataMark, now time.Time) {
	v.Restored = RestoredData{Mark: mark, At: now}
}

// RestoredMark returns the mark with which a volume was restored, unless the stack has migrated its data since then.
func (s *Stack) RestoredMark(v *Volume) (mark DataMark, isRestored bool) {
	if v.Restored.At.IsZero() || !s.MigratedAt.Before(v.Restored.At) {
		return DataMark{}, false
	}
	return v.Restored.Mark, true
}

// LastMigration returns the mark of the stack's data, unless that has been restored. No rollback lowers it.
func (s *Stack) LastMigration() (last DataMark) {
	for _, o := range s.Outcomes {
		if o.DataMark.At.After(last.At) {
			last = o.DataMark
		}
	}
	return last
}

// OutcomeInForce returns the last outcome that was not rolled back automatically, or a zero one.
func (s *Stack) OutcomeInForce() Outcome {
	for _, o := range slices.Backward(s.Outcomes) {
		// A revision that was live keeps running if a repetition of it fails.
		if !o.WentBack || o.WasLive {
			return o
		}
	}
	return Outcome{}
}
