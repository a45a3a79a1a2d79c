package shoalapi

import (
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// PathStackRestore takes the POST of a [StackRestore], and returns a [StackRestorePlan].
const PathStackRestore Pattern = Prefix + "/stacks/{id}/restore"

// StackRestore takes a stack's services and volumes back to an entry of its timeline: a checkpoint, data that was set
// aside, or a set of backups.
type StackRestore struct {
	// Name is the [TimelineEntry.Name] of the restore point. Without any choice, the request goes back one step: before
	// the last revision that went live, or before the revisions that have failed since.
	Name string `json:",omitempty"`
	// To is the number of the revision whose checkpoint is restored, and Before that of the revision whose deploy took
	// it.
	To     int `json:",omitempty"`
	Before int `json:",omitempty"`
	// Undo chooses the data that was set aside last, and the code that ran with it.
	Undo bool `json:",omitempty"`
	// Backup chooses backups instead of a checkpoint. It requires the admin role.
	Backup *BackupPoint `json:",omitempty"`

	// Keep and Empty name written volumes that the restore point lacks, or has only by default. They keep today's data,
	// or start empty.
	Keep  []string `json:",omitempty"`
	Empty []string `json:",omitempty"`
	// Allow is as in a [Submission]. A protected stack needs "data".
	Allow []string `json:",omitempty"`

	// OnlyPlans changes nothing. The plan then lists uncovered volumes and refused losses instead of failing.
	OnlyPlans bool `json:",omitempty"`
	// Point and PlannedOn, if set, come from the plan that a person has confirmed. If it is outdated, that is a conflict.
	Point     string `json:",omitempty"`
	PlannedOn *int   `json:",omitempty"`
}

// BackupPoint chooses the backups for a [StackRestore].
type BackupPoint struct {
	// At is the latest acceptable time. Zero means the newest backups.
	At time.Time `json:"At,omitzero"`
	// From names the backup repository. It may be empty if there is no choice.
	From string `json:",omitempty"`
}

// StackRestorePlan describes a planned or accepted [StackRestore].
type StackRestorePlan struct {
	Submitted
	// Point identifies the restore point, and PlannedOn is the number of the stack's latest revision.
	Point     string
	PlannedOn int
	// Name is the point's [TimelineEntry.Name].
	Name string `json:",omitempty"`
	// Revision is the number of the revision that comes back, and At the time of the restore point.
	Revision int
	At       time.Time
	// Before and IsUndo repeat the request's choice.
	Before  int              `json:",omitempty"`
	IsUndo  bool             `json:",omitempty"`
	Volumes []RestoredVolume `json:",omitempty"`
	// Uncovered names the written volumes that the restore point lacks, and for which the request makes no choice.
	Uncovered []string `json:",omitempty"`
	// Notes are sentences to show before the question, and NextSteps those to show after the restore.
	Notes     []string `json:",omitempty"`
	NextSteps []string `json:",omitempty"`
	// IsUnderWay means that an earlier request has begun this very restore.
	IsUnderWay bool `json:",omitempty"`
}

// RestoredVolume is a volume's data in a restore point.
type RestoredVolume struct {
	Name string
	// Node is the host name of the node that has or gets the data.
	Node   string
	Source cluster.MoveSource
	// At is the moment that the data shows. It is zero for a volume that starts empty, or if it is unknown.
	At   time.Time `json:"At,omitzero"`
	Size int64     `json:",omitempty"`
	// KeptAs is the name under which the replaced data stays on its node. It is empty if there is no such data.
	KeptAs string `json:",omitempty"`
}

// StackCheckpoint is a restore point on the nodes of a stack's volumes.
type StackCheckpoint struct {
	// Revision is the number of the revision that the data belongs to, and Before that of the deploy which took it.
	Revision, Before int
	// HasMigration means that the revision Before has a migration.
	HasMigration bool `json:",omitempty"`
	At           time.Time
	Took         time.Duration
	Volumes      []RestoredVolume
	// Option selects it in `stack rollback --with-data`, such as "--to 3".
	Option string `json:",omitempty"`
	// IsChosen means that the command takes it without an option.
	IsChosen bool `json:",omitempty"`
	// PrecedesFailure means that the revision Before did not go live, and may have changed the data.
	PrecedesFailure bool `json:",omitempty"`
	// EndsAt is when a checkpoint expires that no label has asked for.
	EndsAt time.Time `json:"EndsAt,omitzero"`
}

// TimelineKind says what a [TimelineEntry] is.
type TimelineKind string

// The kinds of [TimelineEntry].
const (
	TimelineRevision          TimelineKind = "revision"
	TimelineCheckpoint        TimelineKind = "checkpoint"
	TimelineDeletedCheckpoint TimelineKind = "deleted checkpoint" // it is gone before its time
	TimelineSetAside          TimelineKind = "set aside"          // by a restore, a failover or an automatic rollback
	TimelineBackup            TimelineKind = "backup"             // the newest of each volume
)

// TimelineEntry is a revision of a stack, or a version of its data.
type TimelineEntry struct {
	Kind TimelineKind
	// Name chooses a version of the data in a [StackRestore]. It is empty for a revision.
	Name string `json:",omitempty"`
	// At is when the revision was created, or the moment that the data shows. It is zero if that is unknown.
	At time.Time `json:"At,omitzero"`
	// Revision is the number of the revision, or of the one that ran with the data. It is 0 if that is unknown.
	Revision int `json:",omitempty"`
	// Summary says what the data is, such as "data of revision 4, set aside by a restore". For a revision, it is set only
	// if that goes back to another, such as "rollback to 3".
	Summary string `json:",omitempty"`
	// Reason says why a checkpoint was deleted.
	Reason  string           `json:",omitempty"`
	Volumes []RestoredVolume `json:",omitempty"`
	// EndsAt is when a checkpoint expires that no label has asked for.
	EndsAt time.Time `json:"EndsAt,omitzero"`
	// IsChosen means that a [StackRestore] without a choice takes it.
	IsChosen bool `json:",omitempty"`
}
