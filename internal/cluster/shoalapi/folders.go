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

const (
	// PathFolderUse is where a manager has the leader check a request to one of those routes. Its parameters are
	// "volume", "node" and "action", the last part of that route.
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
