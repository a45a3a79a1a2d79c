package containerd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/rootfs"
)

// fileError translates a missing file into Docker's error. name is the container's name as the user gave it.
func fileError(err error, file, name string) error {
	if errors.Is(err, fs.ErrNotExist) {
		return ledger.Errorf(errdefs.ErrNotFound, "Could not find the file %s in container %s", file, name)
	}
	return err
}

// StatFile implements engine.Archives.
func (e *Engine) StatFile(ctx context.Context, name, file string) (container.PathStat, error) {
	v, err := e.openFiles(ctx, name)
	if err != nil {
		return container.PathStat{}, err
	}
	defer v.close()

	st, err := v.root.Stat(file)
	return st, fileError(err, file, name)
}

// ReadFiles implements engine.Archives.
func (e *Engine) ReadFiles(
	ctx context.Context,
	name, file string,
	open func(container.PathStat) (io.Writer, error),
) error {
	v, err := e.openFiles(ctx, name)
	if err != nil {
		return err
	}
	defer v.close()

	st, err := v.root.Stat(file)
	if err != nil {
		return fileError(err, file, name)
	}

	w, err := open(st)
	if err != nil {
		return err
	}
	if err := v.root.Pack(ctx, w, file); err != nil {
		return fileError(err, file, name)
	}

	e.ledger.Report(v.container, "archive-path", nil)
	return nil
}

// WriteFiles implements engine.Archives.
func (e *Engine) WriteFiles(ctx context.Context, name, file string, archive io.Reader, o engine.WriteOptions) error {
	v, err := e.openFiles(ctx, name)
	if err != nil {
		return err
	}
	defer v.close()

	dir, err := v.root.OpenDir(file)
	if err != nil {
		return fileError(err, file, name)
	}
	defer dir.Close()

	if dir.ReadOnly() {
		return readOnlyError(v.container, dir.Path)
	}

	opts := rootfs.UnpackOptions{KeepKinds: o.KeepKinds}
	if o.OwnerUser && v.container.Config.User != "" {
		owner, err := v.root.LookupUser(v.container.Config.User)
		if err != nil {
			return err
		}
		opts.Owner = &rootfs.Owner{UID: owner.Uid, GID: owner.Gid}
	}

	e.ledger.NoteEntry(v.container.ID)
	if err := dir.Unpack(ctx, archive, opts); err != nil {
		return fileError(err, file, name)
	}

	e.ledger.Report(v.container, "extract-to-dir", nil)
	return nil
}

// readOnlyError returns Docker's error for a write to a read-only path, in a mount or in the root filesystem.
func readOnlyError(c *ledger.Container, path string) error {
	for _, m := range c.Mounts {
		if path == m.Destination || strings.HasPrefix(path, strings.TrimSuffix(m.Destination, "/")+"/") {
			return ledger.Errorf(errdefs.ErrInvalidArgument, "mounted volume is marked read-only")
		}
	}
	return ledger.Errorf(errdefs.ErrInvalidArgument, "container rootfs is marked read-only")
}

// Export implements engine.Archives.
func (e *Engine) Export(ctx context.Context, name string, w io.Writer) error {
	v, err := e.openRootfs(ctx, name)
	if err == nil {
		defer v.close()
		err = v.root.Export(ctx, w)
	}

	switch {
	case err == nil:
		e.ledger.Report(v.container, "export", nil)
		return nil
	case errdefs.IsNotFound(err) || errdefs.IsConflict(err):
		return err
	}

	return ledger.Errorf(errdefs.ErrInternal, "Error exporting container %s: %s", name, err)
}

// Changes implements engine.Archives.
func (e *Engine) Changes(ctx context.Context, name string) ([]container.FilesystemChange, error) {
	c, err := e.ledger.Find(name)
	if err != nil {
		return nil, err
	}

	layers, err := e.containerLayers(e.withNamespace(ctx), c)
	if err != nil {
		return nil, err
	}

	return layers.Changes(ctx)
}

// containerLayers returns the container's writable layer, the image layers below it and the paths to leave out of a
// diff.
func (e *Engine) containerLayers(ctx context.Context, c *ledger.Container) (rootfs.Layers, error) {
	m, err := e.rootfsMounts(ctx, c)
	if err != nil {
		return rootfs.Layers{}, err
	}

	dirs := layerDirs(m)
	if len(dirs) == 0 {
		return rootfs.Layers{}, fmt.Errorf("container %s has no root file system", c.ID)
	}

	return rootfs.Layers{Upper: dirs[0], Lower: dirs[1:], Hidden: defaultMountpoints()}, nil
}

// defaultMountpoints returns the paths at which every container has a mount. They do not count as changes, whereas
// the mountpoints of user mounts do, as in Docker.
func defaultMountpoints() []string {
	return []string{"/proc", "/dev", "/sys", "/etc/hostname", "/etc/hosts", "/etc/resolv.conf"}
}
