package engine

import (
	"context"
	"io"
	"time"

	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/system"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/lib/filelist"
)

// Images stores and transfers images. An image is a manifest or a multi-platform index, whose digest is the image ID.
// A reference is a name in familiar form with a tag (default "latest") or digest, an image ID, or a unique prefix of
// an ID.
type Images interface {
	LocalImages
	ImageArchives
	Registries
}

// LocalImages manages the images stored on this host. A nil platform selects the host's platform if the image has it,
// otherwise the first one stored. Requesting a platform that is not stored yields NotFound.
type LocalImages interface {
	// Images lists images, newest first.
	Images(ctx context.Context, o ImageListOptions) ([]image.Summary, error)
	// InspectImage describes an image for one platform. It always fills in Manifests.
	InspectImage(ctx context.Context, ref string, platform *ocispec.Platform) (*image.InspectResponse, error)
	// ImageHistory returns an image's build steps, newest first.
	ImageHistory(ctx context.Context, ref string, platform *ocispec.Platform) ([]image.HistoryResponseItem, error)
	// TagImage adds a name to an image. If another image had that name, it is untagged but not deleted.
	TagImage(ctx context.Context, ref, name string) error
	// RemoveImage untags ref and deletes content that becomes unused, freeing the space before it returns. It returns
	// Conflict if a container uses the image. As in Docker, force overrides stopped containers and, when ref is an
	// ID, multiple names.
	RemoveImage(ctx context.Context, ref string, force bool) ([]image.DeleteResponse, error)
	// RemovePlatforms deletes the given platforms from an image, and from others that share their manifests. If no
	// platform would remain, it acts like a forced RemoveImage. It returns Conflict if a running container uses one.
	RemovePlatforms(ctx context.Context, ref string, platforms []ocispec.Platform) ([]image.DeleteResponse, error)
	// PruneImages removes dangling images or, with the filter dangling=false, all unused images. It also accepts the
	// filters label, label! and until.
	PruneImages(ctx context.Context, filters map[string][]string) (*image.PruneReport, error)
}

// ImageArchives imports and exports images as tar archives.
type ImageArchives interface {
	// Load imports an OCI layout or a docker-archive from a tar stream and returns the names of the loaded images.
	Load(ctx context.Context, r io.Reader) ([]string, error)
	// Save writes images as a tar stream that is both an OCI layout and a docker-archive. A name without a tag
	// selects all its tags, and a non-empty platforms limits the platforms. Nothing is written until all refs are
	// resolved.
	Save(ctx context.Context, refs []string, platforms []ocispec.Platform, w io.Writer) error
	// Import creates a single-layer image from a tar stream, which may be compressed, and returns its ID.
	Import(ctx context.Context, r io.Reader, o ImportOptions) (string, error)
	// ImportFiles is like Import, for an uncompressed stream and an image that fits any platform. The image gets no
	// name, is not unpacked, is kept for an hour, and has the owner in [StoredImage.MadeFor].
	// Unless base is "", the stream is a layer with the changes to what ListFiles returns for that image.
	ImportFiles(ctx context.Context, r io.Reader, owner, base string) (string, error)
	// ListFiles returns the entries that an import on this base begins with. It returns NotFound unless this engine has
	// imported the image for that owner.
	ListFiles(ctx context.Context, base, owner string) ([]filelist.Entry, error)
}

// Registries transfers images to and from registries. Credentials are sent only to the reference's own registry.
//
// A transfer that stalls for [StallTimeout] fails with Unavailable. Every error names the registry or the reference,
// and a retry reuses the data already transferred. After the status 401 or 403, the error of Pull, Distribution and
// Resolve wraps a registryauth.Refusal.
type Registries interface {
	// Pull fetches ref, skipping content that is already stored. It passes Docker's progress messages to report,
	// which may be nil. If another image had that name, it is untagged but not deleted.
	Pull(ctx context.Context, ref string, o PullOptions, report func(jsonstream.Message)) error
	// Push uploads an image to its registry. report may be nil.
	Push(ctx context.Context, ref string, o PushOptions, report func(jsonstream.Message)) error
	// Distribution asks the registry for ref's digest and platforms without pulling.
	Distribution(ctx context.Context, ref string, auth *registry.AuthConfig) (*registry.DistributionInspect, error)
	// Resolve asks the registry for ref's digest alone, by one HEAD request, which registries do not count as a pull.
	// It does not wait for a registry that is overloaded.
	Resolve(ctx context.Context, ref string, auth *registry.AuthConfig) (digest.Digest, error)
	// Manifests asks the registry for the entries of ref's index, or for its only manifest with its platform. That
	// may count as a pull. Its errors are those of Resolve.
	Manifests(ctx context.Context, ref string, auth *registry.AuthConfig) ([]ocispec.Descriptor, error)
	// DeclaredVolumes asks the registry for the paths of the image's VOLUME instructions. That may count as a pull.
	DeclaredVolumes(ctx context.Context, ref string, auth *registry.AuthConfig) ([]string, error)
	// Login verifies credentials with the registry at auth.ServerAddress (default docker.io), and returns
	// Unauthorized if they are rejected. A non-empty token can be used in place of the password.
	Login(ctx context.Context, auth *registry.AuthConfig) (token string, err error)
}

// RateLimitError is the error of [Registries.Resolve] after the status 429.
type RateLimitError struct {
	Registry string
	Wait     time.Duration
}

// RetryAfter returns the time that the registry has asked for, or 0.
func (e *RateLimitError) RetryAfter() time.Duration { return e.Wait }

func (e *RateLimitError) Error() string {
	return "the registry " + e.Registry + " has had too many requests (429)"
}

// PullOptions holds the parameters of a pull.
type PullOptions struct {
	Auth     *registry.AuthConfig // nil for anonymous access
	Platform *ocispec.Platform    // defaults to the host's
	AllTags  bool                 // pull every tag of the repository, ignoring the tag in ref
	// Service is the ID of the service whose task needs the image, or "". With one, [Peers] come before the registry.
	Service string
}

// PushOptions holds the parameters of a push.
type PushOptions struct {
	Auth     *registry.AuthConfig // nil for anonymous access
	Platform *ocispec.Platform    // defaults to all stored platforms
	AllTags  bool                 // push every tag of the repository, ignoring the tag in ref
}

// ImportOptions describes the image to create from an imported layer.
type ImportOptions struct {
	Name     string            // "" for none
	Message  string            // comment in the image history
	Platform *ocispec.Platform // defaults to the host's
	Changes  []string          // Dockerfile instructions to apply to the image config
}

// ImageListOptions selects images. Filters are as in GET /images/json.
type ImageListOptions struct {
	All        bool
	SharedSize bool // compute each image's SharedSize instead of reporting -1
	Identity   bool // report where each manifest was pulled from
	Filters    map[string][]string
}

// Disk reports disk usage.
type Disk interface {
	// DiskUsage returns the space used by each object of the selected kinds. It excludes the build cache.
	DiskUsage(ctx context.Context, o DiskUsageOptions) (*system.DiskUsage, error)
}

// DiskUsageOptions selects the kinds of objects to measure.
type DiskUsageOptions struct {
	Containers, Images, Volumes bool
}

// StallTimeout is how long a registry transfer may make no progress, in either direction, before it fails. Docker has
// no such timeout; one minute is a common limit in proxies.
const StallTimeout = time.Minute
