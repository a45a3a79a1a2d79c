package cluster

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// KindVolume is a named volume whose data the swarm keeps track of.
const KindVolume Kind = "volume"

// Volume tracks the data in one named volume of one node, its home. Replicas on several nodes have a record each,
// with the same name; no two records share both name and home. Reports is its state part.
type Volume struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	Name string
	// Home is the ID of the only node whose data counts.
	Home string
	// Epoch starts at 1, for whatever the home has under the name, and rises with every completed move.
	Epoch uint64
	// Origin is set while the volume is being made as a copy for a preview.
	Origin VolumeOrigin `json:",omitzero"`
	// Owners lists the stacks and services whose data this is; see [DataOwner]. An adopted volume has none until a
	// service takes it.
	Owners []string `json:",omitempty"`
	// Users lists the slots that last ran with this data, and UsedAt is the latest of their times.
	Users  []VolumeUser `json:",omitempty"`
	UsedAt time.Time    `json:"UsedAt,omitzero"`
	// RemovedOn is the ID of a node on which a user has removed a volume of this name and owner while this one was left
	// over. It keeps this one from taking that one's place, until a task runs with it again.
	RemovedOn string `json:",omitempty"`

	Settings VolumeSettings `json:"Settings,omitzero"`
	// Declared holds the mounts' labels as last applied to Settings. A label overrides `volume update` only when it
	// changes. It also holds `--backup none` for a volume that Shoal cannot back up.
	Declared map[string]string `json:",omitempty"`
	// CopyOn lists the nodes that should keep a copy. While the volume is lost, it keeps those that have left.
	CopyOn []string `json:",omitempty"`
	// Lease is set if the home may write only while it holds a lease. It is a new ID each time that begins, and when
	// ShortLease changes.
	Lease string `json:",omitempty"`
	// ShortLease is the length of the lease if that is below [LeaseDuration].
	ShortLease time.Duration `json:",omitempty"`
	// LostAt is when the home was found down, removed or without the data, in swarm time. It is zero otherwise.
	LostAt time.Time `json:"LostAt,omitzero"`

	// Moving is the move in progress, and LastMove the latest that completed or failed.
	Moving   *VolumeMove `json:",omitempty"`
	LastMove *VolumeMove `json:",omitempty"`
	// Stuck is why the data cannot leave a home that a drain or a constraint excludes.
	Stuck string `json:",omitempty"`
	// Former lists the earlier homes that may still have their data.
	Former []FormerHome `json:",omitempty"`
	// Checkpoints lists the checkpoints that nodes should take and keep, oldest first.
	Checkpoints []Checkpoint `json:",omitempty"`
	// DeletedCheckpoints lists those that were taken out of Checkpoints early, until they would have expired.
	DeletedCheckpoints []DeletedCheckpoint `json:",omitempty"`
	// HasCheckpointsOff means that `volume update` has set the checkpoints' duration to zero, so there are no default
	// checkpoints either.
	HasCheckpointsOff bool `json:",omitempty"`

	BackupRequests BackupRequests `json:"BackupRequests,omitzero"`
	// DefaultPlace is the place for all volumes as last applied to Settings. That happens once, so that `volume update`
	// can override it.
	DefaultPlace string `json:",omitempty"`
	// FormerBackup is where the backups stood when the epoch began; see [Volume.BackupState].
	FormerBackup BackupState `json:"FormerBackup,omitzero"`
	// Restored describes the last restore or recovery of the data.
	Restored RestoredData `json:"Restored,omitzero"`
	// OutdatedBackup counts for as long as it names the latest backup.
	OutdatedBackup OutdatedBackup `json:"OutdatedBackup,omitzero"`
	// HoldsDump means that the volume has a restored dump that a user has yet to load. Scheduled backups wait until the
	// user asks for a backup, because their hook would overwrite the dump.
	HoldsDump bool `json:",omitempty"`

	// Reports holds the latest report of each node in [Volume.Nodes], by node ID.
	Reports map[string]VolumeReport `json:",omitempty"`
}

// VolumeUser is a slot that has run with a volume. It names the service, so that it outlasts `stack rm`.
type VolumeUser struct {
	Service string
	Slot    int
	// At is when the slot's task was created. If two volumes of a name list a slot, the later one is its own.
	At time.Time
}

// MoveSource is where the data of a volume's next epoch comes from.
type MoveSource string

// The sources of a move.
const (
	SourceHome   MoveSource = "home"   // a planned move, which loses nothing
	SourceCopy   MoveSource = "copy"   // a recovery, from the copy that the target holds
	SourceBackup MoveSource = "backup" // a restore, whose target may be the home

	// These two are for a [DataRestore].
	SourceCheckpoint MoveSource = "checkpoint" // one of the target's checkpoints
	SourceEmpty      MoveSource = "empty"      // no files

	// SourceAside is the data of an earlier epoch, which the target has set aside.
	SourceAside MoveSource = "aside"
	// SourceTarget is a volume of the same name that a person has filled on the target.
	SourceTarget MoveSource = "target"
)

// MoveStep is how far a move has come.
type MoveStep string

// The steps of a move, in order. The target reports the first and the last as done.
const (
	StepCopying  MoveStep = "copying"  // the target fetches the data while tasks run
	StepStopping MoveStep = "stopping" // the tasks that use the volume stop
	StepLast     MoveStep = "last"     // the home admits no container; the target completes and syncs its data
)

// VolumeMove is one attempt to give a volume a new epoch. The target must not use its data before it is the home.
type VolumeMove struct {
	// ID is unique to the attempt. Volumes that move together share it.
	ID     string
	To     string // node ID
	Source MoveSource
	Step   MoveStep
	// Backup is the source of a restore.
	Backup BackupRef `json:"Backup,omitzero"`
	// Checkpoint is the ID for [SourceCheckpoint]. Stack is set if the move is part of that stack's [DataRestore], as it
	// is for every checkpoint but a start copy.
	Checkpoint string `json:",omitempty"`
	Stack      string `json:",omitempty"`
	// AsideEpoch is the epoch for [SourceAside], and AsideMark the mark of its data.
	AsideEpoch uint64   `json:",omitempty"`
	AsideMark  DataMark `json:",omitzero"`
	// EndsLease means that managers refuse the home's lease from the first step on, so that it runs out beside the other
	// steps.
	EndsLease bool `json:",omitempty"`
	// NeedsCheckpoints means that the move fails if it cannot take a labelled checkpoint along. LostCheckpoints counts
	// those that a completed move has left behind.
	NeedsCheckpoints bool `json:",omitempty"`
	LostCheckpoints  int  `json:",omitempty"`
	// Since is when the step began or, in [Volume.LastMove], when the move ended. It is in swarm time.
	Since time.Time
	// Requested means that a user asked for the move.
	Requested bool `json:",omitempty"`
	// Err is why the move failed.
	Err string `json:",omitempty"`
}

// FormerHome is a node that was a volume's home in an earlier epoch.
type FormerHome struct {
	Node  string
	Epoch uint64
	// HandedOver means that the next home received every write. Otherwise only a user may delete the data.
	HandedOver bool `json:",omitempty"`
	// StoppedAt dates the data that was handed over, in swarm time.
	StoppedAt time.Time `json:"StoppedAt,omitzero"`
	// Lost means that the node was down or without its disk, and may have writes that no user chose to discard.
	Lost bool `json:",omitempty"`
	// IsUnvisited means that a start copy has replaced the writes of tasks that had no connection. The node may delete
	// such data after a day, or when there is more of it. Version 0.6.0 also sets it for tasks that have opened a
	// connection.
	IsUnvisited bool `json:",omitempty"`
	// SetAside describes data that was not handed over.
	SetAside SetAsideData `json:"SetAside,omitzero"`
}

// VolumeReport is everything that one node knows about a volume. It replaces the node's previous report.
type VolumeReport struct {
	// Epoch is the epoch that the node has acted on: no earlier data is in use or under the volume's name there.
	Epoch uint64
	// Size is the size of the node's data or copy in bytes, or 0 if it is unknown.
	Size int64 `json:",omitempty"`

	// Missing means that the home has no such volume. Vanished adds that no user removed it: its disk may have failed,
	// or not be mounted.
	Missing  bool `json:",omitempty"`
	Vanished bool `json:",omitempty"`
	// LaterOn is the ID of a node that became the home in an epoch after the record's, as happens when the swarm is
	// restored from an older backup. It is only shown to users.
	LaterOn string `json:",omitempty"`
	// External means that the home's volume was created with options, as for NFS, so the data is not the node's.
	External bool `json:",omitempty"`
	// Lease is [Volume.Lease] once the home enforces it on every container, and ShortLease is then [Volume.ShortLease].
	Lease      string        `json:",omitempty"`
	ShortLease time.Duration `json:",omitempty"`

	// CopyEpoch and CopiedAt, in swarm time, date the node's complete copy. They are zero if it has none.
	CopyEpoch uint64    `json:",omitempty"`
	CopiedAt  time.Time `json:"CopiedAt,omitzero"`
	// CopyErr is why the latest attempt to copy failed. DiskFault means that the cause is this node's disk.
	CopyErr   string `json:",omitempty"`
	DiskFault bool   `json:",omitempty"`
	// IsObstructed means that a holder or a target has other files in the volume's place, which Shoal does not replace:
	// in a volume that the swarm has never tracked, or on a user's disk.
	IsObstructed bool `json:",omitempty"`

	// Move is the ID of the move that Done, Pause and MoveErr refer to.
	Move string `json:",omitempty"`
	// Done is the latest step that the target has completed.
	Done MoveStep `json:",omitempty"`
	// Pause estimates how long the last step will take.
	Pause time.Duration `json:",omitempty"`
	// MoveErr, from the home or the target, ends the move.
	MoveErr string `json:",omitempty"`

	// Aside lists the data of earlier epochs that the node keeps.
	Aside []AsideData `json:",omitempty"`
	// Checkpoints has the results for those of [Volume.Checkpoints] that the node has taken, or has fetched in a move.
	Checkpoints []CheckpointReport `json:",omitempty"`

	Backup BackupState `json:"Backup,omitzero"`
}

// AsideData is the data of an earlier epoch, kept as a plain volume of its node.
type AsideData struct {
	Name  string
	Epoch uint64
	Size  int64 `json:",omitempty"`
}

// VolumeProgress holds the figures that a node gives on request. They are never stored.
type VolumeProgress struct {
	ID string
	// Size is the size of the home's data in bytes.
	Size int64 `json:",omitempty"`
	// Received counts the bytes that the target of a move has received for it.
	Received int64 `json:",omitempty"`
	// SettingsUnread means that the node's latest restore went on without the backup's labels and size limit.
	SettingsUnread bool `json:",omitempty"`
}

// LeaseDuration is the longest that a home may write after it sent a request for a lease that was then granted.
const LeaseDuration = 30 * time.Second

// TaskData is a task's standing in the volume records.
type TaskData string

// The values of [Task.Data].
const (
	DataRecorded   TaskData = "recorded"   // its volumes have been recorded, which happens only once
	DataSuperseded TaskData = "superseded" // its data no longer counts, so it is never taken back
)

func (*Volume) Kind() Kind                 { return KindVolume }
func (v *Volume) Key() string              { return v.ID }
func (v *Volume) GetMeta() *swarm.Meta     { return &v.Meta }
func (v *Volume) GetStateVersion() *uint64 { return &v.StateVersion }
func (v *Volume) Clone() Object            { return deepCopy(v) }

// MergeState implements [Object].
func (v *Volume) MergeState(from Object) { v.Reports = from.(*Volume).Reports }

// Nodes returns the sorted IDs of the nodes that have a part in the volume.
func (v *Volume) Nodes() []string {
	nodes := append([]string{v.Home}, v.CopyOn...)
	if v.Moving != nil {
		nodes = append(nodes, v.Moving.To)
	}
	for _, f := range v.Former {
		nodes = append(nodes, f.Node)
	}
	for _, c := range v.Checkpoints {
		nodes = append(nodes, c.Node)
	}

	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// FallbackNodes returns the nodes, other than the home, that have a complete copy or data that a move or a recovery
// has left behind. If the volume is lost, they have all that is left of it.
func (v *Volume) FallbackNodes() []string {
	return slices.DeleteFunc(v.Nodes(), func(node string) bool {
		wasHome := slices.ContainsFunc(v.Former, func(f FormerHome) bool { return f.Node == node })
		hasCopy := slices.Contains(v.CopyOn, node) && v.Reports[node].CopyEpoch != 0
		return node == v.Home || !hasCopy && !wasHome
	})
}

// HomeReport returns the home's report on the current epoch, or the zero value.
func (v *Volume) HomeReport() VolumeReport {
	if r := v.Reports[v.Home]; r.Epoch == v.Epoch {
		return r
	}
	return VolumeReport{}
}

// Closed reports whether a move has reached the steps in which no task may use the volume.
func (v *Volume) Closed() bool { return v.Moving != nil && v.Moving.Step != StepCopying }

// IsLeased reports whether the home has confirmed that it stops writing when its lease runs out.
func (v *Volume) IsLeased() bool { return v.Lease != "" && v.HomeReport().Lease == v.Lease }

// RefusesLease reports whether a move is waiting for the home's lease to run out.
func (v *Volume) RefusesLease() bool {
	return v.Moving != nil && (v.Moving.Step == StepLast || v.Moving.EndsLease)
}

// LongestLease returns the length of the longest lease that the home may hold or get. A short lease counts only once
// the home has confirmed it, because until then it may still hold a longer one.
func (v *Volume) LongestLease() time.Duration {
	if v.IsLeased() && v.ShortLease > 0 && v.HomeReport().ShortLease == v.ShortLease {
		return v.ShortLease
	}
	return LeaseDuration
}

// GrantsLease reports whether the node may go on writing to its data of that epoch.
func (v *Volume) GrantsLease(nodeID string, epoch uint64) bool {
	return v.Home == nodeID && v.Epoch == epoch && !v.RefusesLease()
}

// DropStaleReports deletes the reports of nodes that no longer have a part. A copy that such a node has deleted must
// not count when it gets a part again.
func (v *Volume) DropStaleReports() {
	nodes := v.Nodes()
	maps.DeleteFunc(v.Reports, func(node string, _ VolumeReport) bool { return !slices.Contains(nodes, node) })
}

// Subject names the volume in the swarm's activity and alerts. The stack is empty unless it is the only owner.
func (v *Volume) Subject() (name, stack string) {
	if len(v.Owners) == 1 && strings.HasPrefix(v.Owners[0], stackOwnerPrefix) {
		stack = strings.TrimPrefix(v.Owners[0], stackOwnerPrefix)
	}
	return v.Name, stack
}
