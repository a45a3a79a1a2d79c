package cluster

import (
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// Restore tells how far a swarm has come back from a backup place.
type Restore struct {
	RestorePlan
	Step RestoreStep
	// BeganAt is when the plan was accepted, by the first machine's clock.
	BeganAt time.Time
}

// RestoreStep is a step of a [Restore].
type RestoreStep string

// The steps of a restore, in order. No task starts before the last.
const (
	RestoreJoining  RestoreStep = "joining"  // the plan's machines join
	RestoreFetching RestoreStep = "fetching" // they fetch the volumes
	RestoreDone     RestoreStep = "done"
)

// RestorePlan says which backups go to which machines.
type RestorePlan struct {
	// Address and HostKey are those of the place with the records.
	Address string
	HostKey string `json:",omitempty"`
	// At is the time that the user has chosen, or zero for the newest backups.
	At time.Time `json:"At,omitzero"`
	// Drill means that the old swarm lives on, and that this one must touch nothing outside its machines.
	Drill bool `json:",omitempty"`
	// Generation becomes that of all places.
	Generation int64

	// Of Records and Images, only the ID, the time and the size are set.
	Records  Backup
	Images   Backup `json:"Images,omitzero"`
	Machines []RestoreMachine
	Volumes  []RestoreVolume `json:",omitempty"`
	// Warnings name what else does not come back as it was.
	Warnings []string `json:",omitempty"`
}

// RestoreMachine is a new machine, and what it inherits.
type RestoreMachine struct {
	Hostname string
	Role     swarm.NodeRole `json:",omitempty"`
	Platform swarm.Platform
	// Room is how many bytes its disk takes before it counts as full.
	Room int64
	// Volumes lists the data that it has already. A plan keeps only what the restore sets aside.
	Volumes []LocalVolume `json:",omitempty"`

	// Replaces has the hostnames of the old nodes.
	Replaces []string          `json:",omitempty"`
	Labels   map[string]string `json:",omitempty"`
}

// LocalVolume is a volume that a machine has kept from an earlier swarm.
type LocalVolume struct {
	Name string
	// ID and Epoch are those of its record in that swarm.
	ID    string
	Epoch uint64
}

// RestoreVolume is a volume in a [RestorePlan].
type RestoreVolume struct {
	ID string
	// Ref is as in [VolumeStatus].
	Ref string
	// Place and Backup are zero if it has no backup.
	Place  string `json:",omitempty"`
	Backup Backup `json:"Backup,omitzero"`
	// LastEpoch is the highest epoch of any of its backups.
	LastEpoch uint64 `json:",omitempty"`
	// To is the hostname of its new home. Without one, Problem has the reason and the way on.
	To      string `json:",omitempty"`
	Problem string `json:",omitempty"`
}

// FindSetAside returns when the swarm's restore has set an epoch of a volume aside, or else zero. s may be nil.
func (s *Swarm) FindSetAside(volumeID string, epoch uint64) time.Time {
	if s == nil || s.Restore == nil {
		return time.Time{}
	}

	for _, m := range s.Restore.Machines {
		for _, v := range m.Volumes {
			if v.ID == volumeID && v.Epoch == epoch {
				return s.Restore.BeganAt
			}
		}
	}
	return time.Time{}
}

// IsRestoring reports whether the swarm still waits for its machines or its data. s may be nil.
func (s *Swarm) IsRestoring() bool {
	return s != nil && s.Restore != nil && s.Restore.Step != RestoreDone
}

// IsDrill reports whether the swarm is a copy of one that lives on. s may be nil.
func (s *Swarm) IsDrill() bool { return s != nil && s.Restore != nil && s.Restore.Drill }

// IsSealed reports whether the swarm must change nothing outside its machines. s may be nil.
func (s *Swarm) IsSealed() bool { return s.IsRestoring() || s.IsDrill() }
