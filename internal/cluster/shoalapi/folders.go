package shoalapi

// These routes serve the lasting folder in the parameter "volume" on the node in [HeaderNode]. They take a POST, and
// bodies of package filelist.
const (
	// PathFolderState answers a Query with a State.
	PathFolderState Pattern = Prefix + "/stacks/{id}/folder/state"
	// PathFolderUpload takes a tar archive, which may have the Content-Encoding gzip. It creates a missing volume.
	PathFolderUpload Pattern = Prefix + "/stacks/{id}/folder/upload"
	// PathFolderPush takes a Delivery.
	PathFolderPush Pattern = Prefix + "/stacks/{id}/folder/push"
	// PathFolderPull answers a Query with a tar archive.
	PathFolderPull Pattern = Prefix + "/stacks/{id}/folder/pull"
	// PathFolderCopies takes a list of Copy. It creates a missing volume.
	PathFolderCopies Pattern = Prefix + "/stacks/{id}/folder/copies"
)

// These routes serve the console, which browses any volume of a stack through them. They take a POST, and the
// parameters "volume", "bare", "checkpoint" and "path".
const (
	// PathFolderList returns a Page.
	PathFolderList Pattern = Prefix + "/stacks/{id}/folder/list"
	// PathFolderRead returns a tar archive.
	PathFolderRead Pattern = Prefix + "/stacks/{id}/folder/read"
	// PathFolderWrite takes the content of a file.
	PathFolderWrite Pattern = Prefix + "/stacks/{id}/folder/write"

	// NoStack is the stack in these routes for a volume that no single stack owns.
	NoStack = "-"
)

// FolderUse describes a request to one of the routes above.
type FolderUse struct {
	// Action is the last part of the route, or "remove" before the console removes set-aside data.
	Action, NodeID           string
	Volume, Checkpoint, Path string
}

const (
	// PathFolderUse is where a manager has the leader check a [FolderUse], which is in the parameters.
	PathFolderUse Pattern = Prefix + "/stacks/{id}/folder/use"
	// PathFolderNode takes the POST of a [FolderPlacement], and returns a [Builder]: the node for a new folder.
	PathFolderNode Pattern = Prefix + "/stacks/{id}/folder/node"
	// PathIgnoredFiles takes the POST of an [IgnoredFiles].
	PathIgnoredFiles Pattern = Prefix + "/stacks/{id}/ignored-files"
)

// FolderPlacement describes the services that are going to mount a new folder, and those that share volumes with them.
type FolderPlacement struct {
	// Volumes names all that they mount.
	Volumes     []string
	Constraints []string `json:",omitempty"`
}

// IgnoredFiles names paths of a project whose version on the node stays, or with Undo no longer does.
type IgnoredFiles struct {
	Paths []string
	Undo  bool `json:",omitempty"`
}
