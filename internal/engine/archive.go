package engine

import (
	"context"
	"io"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/container"
)

// Archives reads and writes the files of containers in any state. For a running container these are the files its
// processes see, including volumes and tmpfs mounts; for a stopped one, its root file system with its volumes and
// bind mounts. Paths are resolved inside the container, and symlinks cannot escape it. Kernel file systems such as
// /proc are excluded.
//
// A missing file yields NotFound: "Could not find the file PATH in container NAME". A stopped container cannot be
// started or removed while its files are being read or written.
type Archives interface {
	// StatFile describes the file at path. It follows a final symlink only if path ends in a slash.
	StatFile(ctx context.Context, name, path string) (container.PathStat, error)
	// ReadFiles archives the tree at path as a tar stream whose names start with the base name of path. It calls open
	// once, after finding the file, to get the writer for the archive.
	ReadFiles(ctx context.Context, name, path string, open func(container.PathStat) (io.Writer, error)) error
	// WriteFiles extracts a tar archive, plain or compressed (gzip, bzip2, xz, zstd), into the directory at path. A
	// failure does not undo earlier writes. It returns InvalidArgument if path is not a writable directory or an
	// entry points outside it.
	WriteFiles(ctx context.Context, name, path string, archive io.Reader, o WriteOptions) error
	// Export writes the root file system, without its mounts, as a tar archive. If the export cannot start, nothing
	// is written to w.
	Export(ctx context.Context, name string, w io.Writer) error
	// Changes lists the differences between the root file system and the image, sorted by path.
	Changes(ctx context.Context, name string) ([]container.FilesystemChange, error)
}

// WriteOptions controls how an archive is extracted into a container.
type WriteOptions struct {
	// OwnerUser makes the container's user own all files, instead of the owners recorded in the archive.
	OwnerUser bool
	// KeepKinds refuses to replace a directory with a non-directory, or vice versa.
	KeepKinds bool
}

// Committer creates images from containers.
type Committer interface {
	// Commit creates an image from the container's file system and config, and returns its ID. If one of o.Changes is
	// invalid, it returns InvalidArgument and creates nothing.
	Commit(ctx context.Context, name string, o CommitOptions) (id string, err error)
}

// CommitOptions holds the parameters of a commit.
type CommitOptions struct {
	Ref             reference.NamedTagged // nil leaves the image untagged
	Author, Comment string
	Pause           bool              // pause a running container during the commit
	Config          *container.Config // overrides the container's config where set; may be nil
	Changes         []string          // Dockerfile instructions to apply to the config, one per element
}
