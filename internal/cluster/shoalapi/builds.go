package shoalapi

import (
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/registry"
)

// PathBuild builds an image for the swarm, within the node's cap. The request's body is a [Build], followed at once by
// the context as a tar archive. The response is a stream of [BuildEvent], and begins before the body has ended.
const PathBuild = Prefix + "/build"

// BuildHeartbeat is the longest time between two events of a build.
const BuildHeartbeat = 5 * time.Second

// Build asks a node for an image.
type Build struct {
	BuildRecipe
	// Title names the build to those that wait for it.
	Title    string `json:",omitempty"`
	Platform string `json:",omitempty"`
	NoCache  bool   `json:",omitempty"`
	Pull     bool   `json:",omitempty"`
	// CacheFrom lists images whose layers may be reused.
	CacheFrom []string `json:",omitempty"`
	// Secrets holds what RUN --mount=type=secret may ask for, by ID. Logins is by registry.
	Secrets map[string][]byte              `json:",omitempty"`
	Logins  map[string]registry.AuthConfig `json:",omitempty"`
}

// BuildRecipe is the part of a [Build] that decides, with the context, what is in the image. Its JSON is hashed, so a
// new field must be left out when it is empty.
type BuildRecipe struct {
	// Dockerfile is its text. Only with Remote may it be empty: then DockerfilePath names one in the context.
	Dockerfile     string `json:",omitempty"`
	DockerfilePath string `json:",omitempty"`
	// Remote is the URL of a context that takes the place of the archive.
	Remote  string              `json:",omitempty"`
	Target  string              `json:",omitempty"`
	Args    map[string]string   `json:",omitempty"`
	Labels  map[string]string   `json:",omitempty"`
	Network string              `json:",omitempty"`
	Hosts   []string            `json:",omitempty"` // as NAME:ADDRESS
	ShmSize int64               `json:",omitempty"`
	Ulimits []*container.Ulimit `json:",omitempty"`
}

// BuildEvent is one line of the response to a [Build]. At most one field is set. The last event has Digest or Failure.
type BuildEvent struct {
	// WaitsFor is the title of the build that has the node's turn.
	WaitsFor string `json:",omitempty"`
	// Step names a step that has begun, or was found in the cache.
	Step string `json:",omitempty"`
	// Status says what the build is doing, and replaces the one before.
	Status string `json:",omitempty"`
	// Output is what a step has printed.
	Output string `json:",omitempty"`
	// Digest names the image, whose content the node keeps for an hour; see [AddImage].
	Digest  string        `json:",omitempty"`
	Failure *BuildFailure `json:",omitempty"`
}

// BuildFailure says why a build failed.
type BuildFailure struct {
	Message string
	// Line is the Dockerfile's line at fault, or 0.
	Line int `json:",omitempty"`
	// Step names the step that failed, if one did, and Output holds the end of what it printed.
	Step   string `json:",omitempty"`
	Output string `json:",omitempty"`
}
