package fake

import (
	"context"
	"io"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/filelist"
)

// The volumes of this engine hold no files, so each folder is empty and stays so.

var errNoFiles = ledger.Errorf(errdefs.ErrNotImplemented, "this engine's volumes hold no files")

// UpdateFolder implements engine.Folders.
func (e *Engine) UpdateFolder(ctx context.Context, _ string, u engine.FolderUpdate) ([]string, error) {
	_, err := e.InspectVolume(ctx, u.Volume)
	return nil, err
}

// InspectFolder implements engine.Folders.
func (e *Engine) InspectFolder(ctx context.Context, f engine.Folder, q filelist.Query) (filelist.State, error) {
	_, err := e.InspectVolume(ctx, f.Volume)
	return filelist.State{Present: make([]filelist.Present, len(q.Probes)), Received: make([]int64, len(q.Probes))}, err
}

// UploadToFolder implements engine.Folders.
func (*Engine) UploadToFolder(context.Context, engine.Folder, io.Reader) error { return errNoFiles }

// PushToFolder implements engine.Folders.
func (*Engine) PushToFolder(context.Context, engine.Folder, filelist.Delivery) error {
	return errNoFiles
}

// PullFromFolder implements engine.Folders.
func (*Engine) PullFromFolder(context.Context, engine.Folder, filelist.Query, io.Writer) error {
	return errNoFiles
}

// ListFolder implements engine.Folders.
func (*Engine) ListFolder(context.Context, engine.Folder, filelist.PageQuery) (filelist.Page, error) {
	return filelist.Page{}, errNoFiles
}

// ReadFromFolder implements engine.Folders.
func (*Engine) ReadFromFolder(context.Context, engine.Folder, string, io.Writer) error {
	return errNoFiles
}

// WriteToFolder implements engine.Folders.
func (*Engine) WriteToFolder(context.Context, engine.Folder, string, filelist.Content, io.Reader) error {
	return errNoFiles
}

// TakeCopies implements engine.Folders.
func (*Engine) TakeCopies(context.Context, engine.Folder, []filelist.Copy) error { return nil }

// ListFiles implements engine.ImageArchives.
func (*Engine) ListFiles(_ context.Context, id, _ string) ([]filelist.Entry, error) {
	return nil, ledger.Errorf(errdefs.ErrNotFound, "this node has no list of the files in image %s", id)
}

// HasOwnFiles implements engine.Engine.
func (*Engine) HasOwnFiles(context.Context, string, time.Time) (bool, error) { return false, nil }
