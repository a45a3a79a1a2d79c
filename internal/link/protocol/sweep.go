package protocol

// PathSweep takes a POST of a [SweepRequest]. Only success lets the node delete its copy, so none goes while the
// managers are out of reach or too old to know this path.
const PathSweep = "/dispatch/v1/sweep"

// PathSweepPreview is the same for the volumes with a preview's mark.
const PathSweepPreview = "/dispatch/v1/sweep-preview"

// SweepRequest asks whether the node may delete a copy that it is no longer asked to keep.
type SweepRequest struct {
	VolumeID string
	Mark     string `json:",omitempty"`
}
