package cluster

// Preparation is the first stage of a [Rollout], in which nodes pull the new images and no service changes.
type Preparation struct {
	// Services names the services whose images are being pulled.
	Services []string
	// Failure says why the image of FailedService cannot be pulled. It fails the revision.
	Failure       string `json:",omitempty"`
	FailedService string `json:",omitempty"`
}
