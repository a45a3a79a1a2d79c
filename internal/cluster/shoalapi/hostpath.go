package shoalapi

// HostPath describes a path on a node that a deploy could bind.
type HostPath struct {
	// Exists is true if the node has a file, a folder or a link at the path.
	Exists bool
}
