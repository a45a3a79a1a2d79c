package cluster

// Preparation is the first stage of a [Rollout], in which nodes pull the new images and no service changes.
type Preparation struct {
	// Services names the services whose images are being pulled.
	Services []string
	// Pulls lists the work. A new leader repeats all of it, which is quick where a node has the image.
	Pulls []ImagePull `json:",omitempty"`
	// Failure says why the image of FailedService cannot be pulled. It fails the revision.
	Failure       string `json:",omitempty"`
	FailedService string `json:",omitempty"`
}

// ImagePull is one image of a service in a [Preparation].
type ImagePull struct {
	Service string // its name
	Image   string
	// Nodes has the IDs of the nodes that pull the image. They may fetch it from other nodes, as for a task.
	Nodes []string
	// NeedsOne means that Nodes are only candidates, which are tried in order until one has the image.
	NeedsOne bool `json:",omitempty"`
	// NeedsDigest means that the lookup of the tag got no answer, and is repeated after the pull.
	NeedsDigest bool `json:",omitempty"`
	// ReadsVolumes means that the image's VOLUME list is still unknown, and is read on a node after the pull.
	ReadsVolumes bool `json:",omitempty"`
}
