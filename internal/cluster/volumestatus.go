package cluster

import (
	"time"
)

// VolumeStatus is the API's description of a [Volume]. It names nodes by their hostnames.
type VolumeStatus struct {
	ID   string
	Name string
	// Ref identifies the volume in commands: its name or, if several have that, HOME:NAME.
	Ref    string
	Home   string
	HomeID string
	Epoch  uint64
	// Size is the last reported size in bytes, or 0.
	Size int64
	// UsedBy lists the slots that need the volume, as SERVICE.SLOT.
	UsedBy []string
	// Services names the services that mount it. Unlike UsedBy, it includes those that are stopped.
	Services []string `json:",omitempty"`
	Settings VolumeSettings
	// Lost means that the home is down, has left the swarm or no longer has the volume.
	Lost bool
	// MayWrite means that a lost home could still be running tasks, and no lease would stop them.
	MayWrite bool
	// Copies is sorted with the newest first.
	Copies   []CopyStatus
	Aside    []AsideStatus
	Moving   *MoveStatus
	LastMove *MoveStatus
	Problems []VolumeProblem
	Backup   BackupState
	// EarlierPasswords is set only if the request names the volume.
	EarlierPasswords EarlierPasswords `json:",omitempty"`
}

// CopyStatus describes a copy on another node.
type CopyStatus struct {
	Node   string
	NodeID string
	Down   bool
	// At is the time of the data, or zero while the first copy is incomplete.
	At time.Time `json:"At,omitzero"`
	// Refusal is why a lost volume cannot be recovered from this copy. Mismatch is why that needs force.
	Refusal  string `json:",omitempty"`
	Mismatch string `json:",omitempty"`
}

// AsideStatus describes data of an earlier epoch.
type AsideStatus struct {
	AsideData
	Node string
	// Diverged means that it may hold writes which the volume lacks.
	Diverged bool
}

// MoveStatus describes a move.
type MoveStatus struct {
	VolumeMove
	Node string
	// Pause estimates the last step, once the target has caught up.
	Pause time.Duration `json:",omitempty"`
}

// VolumeProblem is something about a volume that needs a person. Its text names the volume and the way out.
type VolumeProblem struct {
	Kind string
	Text string
}

// The kinds of a [VolumeProblem].
const (
	VolumeLost     = "lost"
	VolumeStuck    = "stuck"
	VolumeUncopied = "uncopied"
	VolumeDiverged = "diverged"
	VolumeUnsaved  = "unsaved"
)

// VolumeRequest is the body of the API's requests on volumes.
type VolumeRequest struct {
	// Volume is a name, HOME:NAME or an ID.
	Volume string
	// Node is the target of a move or recovery, or the home of a volume to adopt.
	Node string `json:",omitempty"`
	// Slots names the replicas whose own data an adopted volume is, as SERVICE.SLOT. They need not exist yet.
	Slots []string `json:",omitempty"`
	// Force allows a recovery from copies that do not show one moment.
	Force bool `json:",omitempty"`
	// Allow with "data" lets a move of a protected stack's volume go on without its checkpoints.
	Allow []string `json:",omitempty"`
	// Settings holds the settings to change, by label.
	Settings map[string]string `json:",omitempty"`
	// Backup is the backup to restore, and New means that the volume is created for it.
	Backup BackupRef `json:"Backup,omitzero"`
	New    bool      `json:",omitempty"`
	// Test adds a restore test to a backup.
	Test bool `json:",omitempty"`
}
