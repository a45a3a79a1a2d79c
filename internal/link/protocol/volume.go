package protocol

import (
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// PathLease takes a POST of a [LeaseRequest]. Success grants the lease for the length that it asks for, counted from
// before the request was sent. A refusal is not final: only a new epoch is.
const PathLease = "/dispatch/v1/lease"

// LeaseRequest asks whether the node may go on writing to a volume.
type LeaseRequest struct {
	VolumeID string
	Epoch    uint64
	// Length is zero for [cluster.LeaseDuration].
	Length time.Duration `json:",omitempty"`
}

// Volumes lists all volumes in which a node has a part, sorted by ID.
type Volumes struct{ All []Volume }

// Volume is a volume as one node sees it.
type Volume struct {
	// Volume is the record without its versions. Its Reports holds only this node's, as recorded.
	cluster.Volume
	// HomeAddr is the host and port at which the home serves the data, or "" if it has left or is behind NAT.
	HomeAddr string `json:",omitempty"`
	// InUse means that a service mounts the volume, even if none of its tasks runs.
	InUse bool `json:",omitempty"`
	// IsAsleep means that no task can run the volume's dump hook until its stack has woken. HasNewData means that the
	// stack has been used since the last backup, and so will wake for the next one.
	IsAsleep   bool `json:",omitempty"`
	HasNewData bool `json:",omitempty"`
	// UsedUntil is set for a node with a copy while the volume's stack sleeps. It is when a task may last have written,
	// in swarm time. A node whose copy is older renews it at once.
	UsedUntil time.Time `json:",omitzero"`
	// ScaledAway means that the service runs with fewer replicas than it did, and no longer with this one.
	ScaledAway bool `json:",omitempty"`
	// Images is set for the target of a planned move, which fetches them before any task stops. It is also set for a
	// node with a copy, so that a recovery needs no registry.
	Images []Image `json:",omitempty"`
	// Place is set for a home that makes backups and for the target of a restore.
	Place cluster.BackupAccess `json:"Place,omitzero"`
	// Slot is the [cluster.Backup.Slot] of the home's backups.
	Slot string `json:",omitempty"`
	// Mark is the [cluster.Backup.Mark] of the home's backups. A node whose copy is older renews it at once.
	Mark cluster.DataMark `json:"Mark,omitzero"`
}

// Image names an image to pull.
type Image struct {
	Ref string
	// Auth and SwarmAuth are X-Registry-Auth headers, or "": see [Image.WithLogins].
	Auth      string `json:",omitempty"`
	SwarmAuth string `json:",omitempty"`
	// Service is the ID of the service that Auth belongs to. Managers below level 4 leave it empty.
	Service string `json:",omitempty"`
}
