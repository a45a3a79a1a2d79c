package shoalapi

import (
	"io/fs"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/registry"
)

// PathBuild builds an image for the swarm, within the node's cap. Both sides write until the build ends. The response
// has a [BuildEvent] a line. The request's body, which may have the Content-Encoding gzip, has:
//
//  1. a line with a [Build];
//  2. a line for each [BuildFile];
//  3. for each event that needs a file, in their order: its content between [BuildFileStart] and [BuildFileEnd].
//
// Before a file's start, the client may send newlines to show that it is still there.
//
// The parameters "stack" and "service" say what the image is for. [HeaderNode] names one of the stack's [Builders].
// The parameters "base" name the images that the Dockerfile uses, so that a worker gets the swarm's logins for them.
// The parameter "variables" is [AddImage.VariablesNumber].
const PathBuild = Prefix + "/build"

const (
	// PathBuilders returns the [Builders] of the parameter "stack", for a service with the parameters "constraint".
	PathBuilders = Prefix + "/builders"
	// PathBuilderUse checks that the caller may have a node build, and records it. It has the parameters of [PathBuild].
	PathBuilderUse Pattern = Prefix + "/builders/{id}/use"
)

// Builders tells for which platforms a service is built, and on which nodes.
type Builders struct {
	// Platforms lists those of the nodes that the service's constraints allow, such as linux/arm64.
	Platforms []string
	// Nodes has an entry for each platform of the swarm: the nodes that are up and may build, the best first.
	Nodes map[string][]Builder
}

// Builder is a node that may build.
type Builder struct {
	ID   string
	Name string
}

// The bytes around a file's content. A client that finds the content changed ends its request instead.
const (
	BuildFileStart = '<'
	BuildFileEnd   = '>'
)

const (
	// BuildHeartbeat is the longest time for which either side of a build is silent.
	BuildHeartbeat = time.Second
	// MaxBuildFiles limits Build.Files.
	MaxBuildFiles = 300_000
)

// BuildFile is a file, a folder or a link in a build's context. A folder is followed by its content, sorted by name.
type BuildFile struct {
	Path string
	Mode fs.FileMode
	Time int64  // of its last change, in seconds since 1970
	Size int64  `json:",omitempty"`
	Sum  []byte `json:",omitempty"` // the first 8 bytes of a hash of the content
	Link string `json:",omitempty"`
}

// Build asks a node for an image.
type Build struct {
	BuildRecipe
	// Files is the number of entries in the context.
	Files int `json:",omitempty"`
	// Title names the build to those that wait for it, and its context in the node's cache.
	Title    string `json:",omitempty"`
	Platform string `json:",omitempty"`
	NoCache  bool   `json:",omitempty"`
	Pull     bool   `json:",omitempty"`
	// Contexts gives what names in FROM and --from stand for: docker-image://IMAGE, or the digest of an image that the
	// node has built for the same stack.
	Contexts map[string]string `json:",omitempty"`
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
	// Remote is the URL of a context that takes the place of the files.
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
	// Needs is the index of a file that the node lacks.
	Needs *int `json:",omitempty"`
	// Step names a step that has begun, or was found in the cache.
	Step string `json:",omitempty"`
	// Status is what the build is doing, and replaces the one before.
	Status string `json:",omitempty"`
	// Output is what a step has printed.
	Output string `json:",omitempty"`
	// Warning is what the user should know even if the build succeeds.
	Warning string `json:",omitempty"`
	// Digest names the image, whose content the node keeps for an hour; see [AddImage].
	Digest  string        `json:",omitempty"`
	Failure *BuildFailure `json:",omitempty"`
}

// BuildFailure describes why a build failed.
type BuildFailure struct {
	Message string
	// Line is the Dockerfile's line at fault, or 0.
	Line int `json:",omitempty"`
	// Step names the step that failed, if one did, and Output holds the end of what it printed.
	Step   string `json:",omitempty"`
	Output string `json:",omitempty"`
}
