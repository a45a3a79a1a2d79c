package cluster

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// LabelCheckpoint, on a volume, makes deploys insist on a [Checkpoint] of it. Its value is [Checkpoint.Keep].
const LabelCheckpoint = "shoal.checkpoint"

// DefaultCheckpointKeep is for how long a checkpoint lasts that no label has asked for. It holds deleted rows and old
// passwords.
const DefaultCheckpointKeep = 24 * time.Hour

// DeletesCheckpoints reports whether a value of [LabelCheckpoint] is a duration of zero. That deletes the checkpoints
// at once. If they are turned off in another way, they last for their time.
func DeletesCheckpoints(label string) bool {
	var settings VolumeSettings
	err := settings.Apply(map[string]string{LabelCheckpoint: label})
	return label != "" && err == nil && settings.Checkpoint == 0
}

// Checkpoint is a copy of a volume that its primary node takes before a deploy changes any service. It is lost with
// that node, so it is no backup.
type Checkpoint struct {
	// ID is shared by the checkpoints that one deploy takes of a stack's volumes.
	ID    string
	Stack string
	// Node is the ID of the node that has the copy. After a failover, that is a former primary node.
	Node string
	// Revision and RevisionID identify the last live revision, to which the data belongs.
	Revision   int
	RevisionID string
	// Before is the number of the revision whose deploy took the checkpoint. HasMigration means that it has a migration.
	Before       int
	HasMigration bool     `json:",omitempty"`
	DataMark     DataMark `json:",omitzero"`
	// State is the ID of the [StackState] that ran with the data. It is empty if that is unknown.
	State string `json:",omitempty"`
	// PrecedesFailure means that the revision Before did not go live, and may have left the data changed. It is set when
	// the next deploy begins.
	PrecedesFailure bool `json:",omitempty"`
	// IsDefault means that no label has asked for it. The node takes it only if that is cheap, and deletes it when the
	// disk runs short.
	IsDefault bool `json:",omitempty"`
	// IsForSettings means that the revision Before has changed no more than [NewSettings]. Such checkpoints are the first
	// to go at the limit of their number.
	IsForSettings bool `json:",omitempty"`
	// BeforeStartOf is the ID of a service if this is a start copy, and no restore point. The node completes such a copy
	// between the end of the service's old task and the start of its new one. It lasts only as long as its rollout.
	BeforeStartOf string `json:",omitempty"`

	// IsTaken is set once all volumes have their copies. The deploy then goes on, so no node may take the copy again.
	IsTaken bool `json:",omitempty"`
	// AskedAt is in swarm time.
	AskedAt time.Time
	// Keep is for how long the checkpoint lasts at least.
	Keep time.Duration
	// Freeze is the longest that containers may be paused for the copy.
	Freeze time.Duration
}

// MayPrecedeDamage reports whether the deploy that took the checkpoint may have changed the data although its revision
// stayed the last live one. Later checkpoints of that revision then hold the changes.
func (c Checkpoint) MayPrecedeDamage() bool { return c.HasMigration || c.PrecedesFailure }

// DeletedCheckpoint describes a [Checkpoint] that is gone before its time.
type DeletedCheckpoint struct {
	// These are the checkpoint's.
	ID       string
	Stack    string
	Revision int
	Before   int
	AskedAt  time.Time
	Keep     time.Duration

	// Cause is a clause such as "its node has deleted it to free disk space".
	Cause string
}

// AsDeleted returns what is remembered of the checkpoint after its early deletion.
func (c Checkpoint) AsDeleted(cause string) DeletedCheckpoint {
	return DeletedCheckpoint{
		ID:       c.ID,
		Stack:    c.Stack,
		Revision: c.Revision,
		Before:   c.Before,
		AskedAt:  c.AskedAt,
		Keep:     c.Keep,
		Cause:    cause,
	}
}

// StackState is what a stack ran when its data was copied or set aside, as far as that differs from its last live
// revision: after manual changes, rotations, and what failed revisions have left.
type StackState struct {
	// ID is a hash of the rest, so restore points with equal states share one.
	ID string
	// Services has the specs that differ from the revision's, by name, in the form that a [Revision] has.
	Services map[string]swarm.ServiceSpec `json:",omitempty"`
	// Removed names the revision's services that did not exist.
	Removed []string `json:",omitempty"`
	// Finished names the jobs and seeds whose work the data has seen.
	Finished []string `json:",omitempty"`
}

// ReplacedData is how version 0.6.0 has described what a stack's latest restore has set aside. Only package migrate
// reads it, and turns it into [SetAsideData].
type ReplacedData struct {
	// Revision, RevisionID and State are as in a [Checkpoint].
	Revision   int
	RevisionID string
	State      string `json:",omitempty"`
	// At is when the services were told to stop, in swarm time.
	At      time.Time
	Volumes []ReplacedVolume
}

// ReplacedVolume is one volume of [ReplacedData].
type ReplacedVolume struct {
	ID string
	// Node is the ID of the node that has the data of Epoch.
	Node     string
	Epoch    uint64
	DataMark DataMark `json:",omitzero"`
}

// CheckpointReport is a node's result for a [Checkpoint]: a complete copy, or an error.
type CheckpointReport struct {
	ID string
	// At is the moment that the copy shows, in swarm time.
	At   time.Time     `json:"At,omitzero"`
	Size int64         `json:",omitempty"`
	Took time.Duration `json:",omitempty"`
	Err  string        `json:",omitempty"`
	// Task is the ID of the task before whose start a start copy was completed.
	Task string `json:",omitempty"`
}

// IsComplete reports whether the node has the copy.
func (r CheckpointReport) IsComplete() bool { return !r.At.IsZero() && r.Err == "" }

// CheckpointNode returns the ID of the node that has a checkpoint, or that of the primary node if the record lacks it.
func (v *Volume) CheckpointNode(id string) string {
	if i := slices.IndexFunc(v.Checkpoints, func(c Checkpoint) bool { return c.ID == id }); i >= 0 {
		return v.Checkpoints[i].Node
	}
	return v.Home
}

// CheckpointReport returns what a checkpoint's node has reported of it, or the zero value.
func (v *Volume) CheckpointReport(id string) CheckpointReport {
	return v.Reports[v.CheckpointNode(id)].Checkpoint(id)
}

// Checkpoint returns the node's result for a checkpoint, or the zero value.
func (r VolumeReport) Checkpoint(id string) CheckpointReport {
	for _, result := range r.Checkpoints {
		if result.ID == id {
			return result
		}
	}
	return CheckpointReport{}
}

// FindStartCopy returns the start copy with this ID, if the primary node is to have it.
func (v *Volume) FindStartCopy(id string) (Checkpoint, bool) {
	for _, c := range v.Checkpoints {
		if c.ID == id && c.BeforeStartOf != "" && c.Node == v.Home {
			return c, true
		}
	}
	return Checkpoint{}, false
}

// CheckpointsToCarry returns the checkpoints that the target of a planned move should fetch from the primary node.
func (v *Volume) CheckpointsToCarry() []Checkpoint {
	if v.Moving == nil || v.Moving.Source != SourceHome {
		return nil
	}

	staysBehind := func(c Checkpoint) bool { return !c.IsTaken || c.Node != v.Home }
	return slices.DeleteFunc(slices.Clone(v.Checkpoints), staysBehind)
}

// CheckpointStage is the part of a [Rollout] that takes checkpoints. No service changes before it is done.
type CheckpointStage struct {
	// ID is the [Checkpoint.ID].
	ID string
	// Volumes has the IDs of the volumes, and Services names the services that mount them.
	Volumes  []string
	Services []string
	// Defaults has the IDs of those volumes for which no label asks. The rollout goes on without them if one of them
	// fails.
	Defaults []string `json:",omitempty"`
	// IsOptional means that the rollout goes on after any failure.
	IsOptional bool `json:",omitempty"`
	// AskedAt is zero until the images are ready and the nodes are asked.
	AskedAt time.Time `json:"AskedAt,omitzero"`
	IsDone  bool      `json:",omitempty"`
}

// StartCopyID returns the [Checkpoint.ID] of a service's start copy. The move that restores the copy has that ID too.
func (s *CheckpointStage) StartCopyID(service string) string { return s.ID + "-" + service }

// DataRestore is the part of a [Rollout] that replaces the data of a stack's volumes, from checkpoints or backups.
type DataRestore struct {
	// Point identifies the restore point together with the user's choices, so that a repeated request is recognized.
	Point   string
	Phase   SwapPhase
	Volumes []VolumeSwap
	// IsDraining is set at the end of [PhaseFetching], while the services that have visitors finish their requests. The
	// others still run, because those requests need them.
	IsDraining bool `json:",omitempty"`
	// ServedPorts holds the ports on which the ready tasks of each service have listened, by its ID, since the stop
	// removes their records.
	ServedPorts map[string][]uint16 `json:",omitempty"`
}

// SwapPhase is how far a [DataRestore] has come.
type SwapPhase string

// The phases of a [DataRestore], in order. A failure before PhaseInstalling leaves all data and specs as they were.
const (
	PhaseFetching   SwapPhase = "fetching"   // nodes fetch the data and the images while the services run
	PhaseStopping   SwapPhase = "stopping"   // all tasks of the stack stop
	PhaseSwapping   SwapPhase = "swapping"   // the volume planner gives all volumes their next epochs in one group
	PhaseInstalling SwapPhase = "installing" // nodes rename the data into place, and the services get their specs
	PhaseStarting   SwapPhase = "starting"   // tasks may run
)

// VolumeSwap is one volume of a [DataRestore].
type VolumeSwap struct {
	ID, Name string
	// Move is the ID of the [VolumeMove] that fetches the data.
	Move string
	// HoldsDump means that the restored data is a dump which a person has yet to load.
	HoldsDump bool `json:",omitempty"`
}

// HasSwapped reports whether the restored data counts, so that only another restore can undo it.
func (r *DataRestore) HasSwapped() bool {
	return r.Phase == PhaseInstalling || r.Phase == PhaseStarting
}

// HasMove reports whether a move belongs to the restore, which may be nil.
func (r *DataRestore) HasMove(id string) bool {
	return r != nil && slices.ContainsFunc(r.Volumes, func(v VolumeSwap) bool { return v.Move == id })
}

// ActiveRestore returns the restore that the stack is rolling out, or nil. s may be nil.
func (s *Stack) ActiveRestore() *DataRestore {
	if s == nil || !s.IsRollingOut() {
		return nil
	}
	return s.Rollout.Restore
}

// IsStoppedForRestore reports whether no task of the stack may run, because its data is being replaced. s may be nil.
func (s *Stack) IsStoppedForRestore() bool {
	r := s.ActiveRestore()
	return r != nil && r.Phase != PhaseFetching && r.Phase != PhaseStarting
}

// IsDrainingForRestore reports whether the services that have visitors must stop ahead of the others. s may be nil.
func (s *Stack) IsDrainingForRestore() bool {
	r := s.ActiveRestore()
	return r != nil && r.IsDraining
}
