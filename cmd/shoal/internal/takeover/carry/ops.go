package carry

import (
	"time"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
)

// The operations of a node. Those that take an order do its part of the [Carrier]'s method of the same name.
const (
	opInspect fleet.Op[inspection, nodeVolumes] = "inspect-volumes"
	opKeep    fleet.Op[volumeOrder, Kept]       = "keep"
	opPass    fleet.Op[volumeOrder, none]       = "pass"
	opFinish  fleet.Op[volumeOrder, none]       = "finish"
	opCancel  fleet.Op[volumeOrder, none]       = "cancel"
	opRelease fleet.Op[volumeOrder, none]       = "release"

	// opLoadImage takes an image's ID in Docker, and returns the one that it has in Shoal.
	opLoadImage fleet.Op[string, string] = "load-image"

	// opPrepareHelper gives Docker an image for the service that mounts secrets, and returns its ID. Docker asks no
	// registry for an ID.
	opPrepareHelper fleet.Op[none, string] = "prepare-helper"
	// opGuardHelper takes that service's name, and removes it when the caller leaves.
	opGuardHelper fleet.Op[string, none]                      = "guard-helper"
	opReadSecrets fleet.Op[secretsRequest, map[string][]byte] = "read-secrets"
	opReadLogin   fleet.Op[loginRequest, string]              = "read-login"
)

type none struct{}

// volumeOrder tells a node what to do with a volume.
type volumeOrder struct {
	Volume

	To        fleet.Side
	ShoalRoot string
}

// inspection asks a node about volumes.
type inspection struct {
	Names                 []string
	ShoalRoot, DockerRoot string
}

// nodeVolumes is a node's answer to an [inspection].
type nodeVolumes struct {
	Volumes map[string]volumePair
	// Disks holds the file system of each side's volumes.
	Disks map[fleet.Side]disk
	// RemapsUsers means that Docker runs with userns-remap, so the files' owners are not those that containers see.
	RemapsUsers bool
}

// volumePair describes what the sides of a node have under one name.
type volumePair struct {
	Docker, Shoal volumeState
	// DraftSize is the size of a copy for Shoal that an earlier run has left, in bytes.
	DraftSize int64
	// OptionsDiffer means that both sides have the volume, with different options. Those may hold a password.
	OptionsDiffer bool
}

// volumeState describes a volume of one side.
type volumeState struct {
	Exists bool
	Driver string
	// IsExternal means that its options mount another file system. The fields below are then not set.
	IsExternal bool
	// Err is why its files cannot be read.
	Err string

	// IsMovedAway means that it has no directory.
	IsMovedAway bool
	// IsPlain means that its directory is neither a link nor a mount point.
	IsPlain bool
	Size    int64 // in bytes
	Files   int
	Changed time.Time
	// HasOwnChanges means that it has changed since the takeover last made the sides equal.
	HasOwnChanges bool
}

// isVacant reports whether a rename can put files there.
func (v volumeState) isVacant() bool {
	return !v.Exists || v.IsMovedAway || v.IsPlain && v.Files == 0
}

// disk describes a mounted file system. Sizes are in bytes.
type disk struct {
	// Device tells file systems apart, and Mount their mounts, between which no rename works.
	Device, Mount uint64
	Used, Free    int64
}

// maxReserve limits the room that copies leave on a disk, which is otherwise a fiftieth of it.
const maxReserve = 1 << 30

// room returns how much may be copied. The rest is for the programs that serve meanwhile.
func (d disk) room() int64 { return max(0, d.Free-min((d.Used+d.Free)/50, maxReserve)) }

// secretsRequest asks for the secrets that a container of Docker has mounted under their IDs.
type secretsRequest struct {
	ContainerID string
	IDs         []string
}

// loginRequest asks a manager of Docker for a service's login.
type loginRequest struct{ ExecRoot, ServiceID string }
