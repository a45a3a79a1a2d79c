package engine

import (
	"context"
	"io"

	"shoal.dev/shoal/internal/lib/filelist"
)

// Folder is a volume that holds a lasting ./ mount; see package folder.
type Folder struct {
	Volume string
	// IsBare means that the containers' files are at the volume's top.
	IsBare bool
	// CheckpointDir, if set, has the files to read in place of the volume's.
	CheckpointDir string
}

// FolderUpdate is what one folder needs before a container starts. Its subpaths are those within the folder.
type FolderUpdate struct {
	Folder
	// Deliveries has, by subpath, the target at which the container mounts the image with the files for it.
	Deliveries map[string]string
	// Outdated has the targets of the deliveries that only a folder without any version gets.
	Outdated []string
	// Mounts says for each subpath that the container mounts whether it may write there.
	Mounts map[string]bool
	// IsDeploy makes a conflict an error. Otherwise it is a warning, and the container's version stays.
	IsDeploy bool
}

// Folders changes and reads lasting folders. Its methods return NotFound for a missing volume, and Unavailable while
// the volume is being moved.
type Folders interface {
	// UpdateFolder brings the changes of a container's images into a folder, before the container first starts.
	UpdateFolder(ctx context.Context, container string, u FolderUpdate) (warnings []string, err error)
	InspectFolder(ctx context.Context, f Folder, q filelist.Query) (filelist.State, error)
	// UploadToFolder stores a tar archive's files for a later update or push. Containers do not see them yet.
	UploadToFolder(ctx context.Context, f Folder, archive io.Reader) error
	// PushToFolder replaces what containers have written, and sets that aside.
	PushToFolder(ctx context.Context, f Folder, d filelist.Delivery) error
	// PullFromFolder writes the entries at the paths in q.Lists as a tar archive, without the content of folders.
	PullFromFolder(ctx context.Context, f Folder, q filelist.Query, archive io.Writer) error
	ListFolder(ctx context.Context, f Folder, q filelist.PageQuery) (filelist.Page, error)
	// ReadFromFolder writes the entries at and below a path as a tar archive.
	ReadFromFolder(ctx context.Context, f Folder, name string, archive io.Writer) error
	// WriteToFolder saves one file. It returns Conflict unless the path holds what is expected; see folder.Folder.Save.
	WriteToFolder(ctx context.Context, f Folder, name string, expected filelist.Content, content io.Reader) error
	// TakeCopies brings in the files of the last container that has each copy. The next update does so again.
	TakeCopies(ctx context.Context, f Folder, copies []filelist.Copy) error
}
