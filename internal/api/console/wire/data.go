package wire

import (
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Sites is the view "sites".
type Sites struct {
	Enabled bool
	// Sites holds the edge's routes, under keys that sort by host and path.
	Sites map[string]cluster.EdgeRoute
	// Nodes and Warnings are for admins.
	Nodes    []cluster.EdgeNode `json:",omitempty"`
	Warnings []string           `json:",omitempty"`
}

// Locks is the view "locks/STACK". Without a stack, it has the locks of removed stacks and of single services.
type Locks struct {
	Locks []LockRow `json:",omitempty"`
}

// LockRow describes a lock, or an address that is unlocked for the next change.
type LockRow struct {
	shoalapi.Lock
	// NeedsAdmin means that the reader cannot unlock the address, or take that back.
	NeedsAdmin bool `json:",omitempty"`
}

// Volumes is the view "volumes".
type Volumes struct {
	Volumes map[string]VolumeRow
	// Places names the places for backups, to admins.
	Places []string `json:",omitempty"`
	Can    []string
}

// VolumeBackups lists the backups from which a volume can be restored, newest first.
type VolumeBackups struct{ Backups []cluster.Backup }

// VolumeRow describes a volume that the swarm keeps track of.
type VolumeRow struct {
	cluster.VolumeStatus
	Stack     string // empty unless one stack alone owns it
	CanBrowse bool   `json:",omitempty"`
}

// FileListing describes a path in one version of a volume.
type FileListing struct {
	Volume, Stack string
	Versions      []VolumeVersion
	// Trail names the folders above the path, and the path itself. It is empty at the volume's top.
	Trail []FileRow `json:",omitempty"`
	// File is what the path holds, unless there is an Error.
	File  *FileRow `json:",omitempty"`
	Error *Error   `json:",omitempty"`
	// Children has up to PageSize of the Total entries in a folder that match the filter, from Offset on.
	Children                []FileRow `json:",omitempty"`
	Offset, Total, PageSize int
}

// VolumeVersion is the live volume, a checkpoint or set-aside data.
type VolumeVersion struct {
	// ID is empty for the live volume. That of set-aside data is its name.
	ID   string
	Node string
	// At dates a checkpoint, and Before is the revision whose deploy took it.
	At     time.Time `json:",omitzero"`
	Before int       `json:",omitempty"`
}

// FileRow describes an entry of a volume.
type FileRow struct {
	// Name and Target, that of a link, are for display. Path is percent-encoded, since a name need not be UTF-8.
	Name, Path  string
	Target      string `json:",omitempty"`
	Kind        string // "file", "folder", "link" or "special"
	Size        int64
	Mode, Owner string
	Time        time.Time
	// Hash identifies the content of a file that is small enough to edit. Children have none.
	Hash string `json:",omitempty"`
}

// Progress is the view "progress/moves" or "progress/sizes": what nodes tell of volumes only on request. It lacks the
// volumes of a node that does not respond in time.
type Progress struct {
	// Bytes holds, by a volume's ID, what the target of its move has received, or its size.
	Bytes map[string]int64
}

// Images is the view "images", for operators and admins.
type Images struct {
	Images map[string]ImageRow
}

// ImageRow describes an image that the swarm keeps.
type ImageRow struct {
	ID        string   // the digest
	Names     []string // empty for one that only its digest names
	Reference string   // for a spec
	Stack     string
	Size      int64
	CreatedAt time.Time
	Platforms []string `json:",omitempty"` // none if it fits any
	Pushed    bool     `json:",omitempty"`

	Copies, WantedCopies int
	Nodes                []string `json:",omitempty"` // that are up and have a copy, to admins
	Problem              string   `json:",omitempty"`

	// Services use the image, and Revisions counts the stacks' revisions that keep it. Current is false if it is kept
	// only for a rollback.
	Services  []string `json:",omitempty"`
	Revisions int      `json:",omitempty"`
	Current   bool     `json:",omitempty"`
}
