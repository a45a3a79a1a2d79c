package containerd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"

	c8dmount "github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/folder"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/rootfs"
	"shoal.dev/shoal/internal/lib/filelist"
	"shoal.dev/shoal/internal/lib/text"
)

// UpdateFolder implements engine.Folders.
func (e *Engine) UpdateFolder(ctx context.Context, name string, u engine.FolderUpdate) (warnings []string, err error) {
	ctx = e.withNamespace(ctx)
	c, unlock, err := e.ledger.Lock(ctx, name)
	if err != nil {
		return nil, err
	}
	defer unlock()

	user, err := e.lookupNewUser(ctx, c)
	if err != nil {
		return nil, err
	}

	options := folder.Options{IsDeploy: u.IsDeploy}
	if slices.Contains(slices.Collect(maps.Values(u.Mounts)), true) {
		options.User = user
	}

	var left []string
	err = e.editFolder(u.Folder, func(f *folder.Folder) error {
		if err := f.TakeCopies(ctx, nil, e.newCopyOpener(ctx), true); err != nil {
			return err
		}

		for _, subpath := range slices.Sorted(maps.Keys(u.Deliveries)) { // a folder comes before its content
			options.IsOutdated = slices.Contains(u.Outdated, u.Deliveries[subpath])
			kept, err := e.deliver(ctx, f, c, subpath, u.Deliveries[subpath], options)
			if err != nil {
				return err
			}
			left = append(left, kept...)
		}

		for subpath, isWritten := range u.Mounts {
			owner := filelist.Owner{}
			if isWritten {
				owner = user
			}
			if err := f.Prepare(ctx, subpath, owner); err != nil {
				return err
			}
		}
		return nil
	})

	if len(left) > 0 {
		warnings = []string{fmt.Sprintf("the volume %s keeps its own %s, which differs from this revision: "+
			"see 'shoal files status'", u.Volume, text.ListSome(left, 3))}
	}
	return warnings, err
}

// deliver brings the changes of the image that c mounts at target into a folder.
func (e *Engine) deliver(
	ctx context.Context, f *folder.Folder, c *ledger.Container, subpath, target string, o folder.Options,
) (left []string, _ error) {
	i := slices.IndexFunc(c.Mounts, func(m container.MountPoint) bool {
		return m.Type == mount.TypeImage && m.Destination == target
	})
	if i < 0 || c.Subpaths[target] == "" {
		return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "no files are mounted at %s: deploy again", target)
	}

	withImage := func(use func(dir, top string) error) error {
		return e.withMountedImage(ctx, c, i, func(top string) error {
			return use(top+wholeImageSuffix, c.Subpaths[target])
		})
	}
	return f.Deliver(ctx, folder.Source{Version: c.Mounts[i].Source, Subpath: subpath, Mount: withImage}, o)
}

// editFolder calls edit with a folder, for one caller at a time.
func (e *Engine) editFolder(ref engine.Folder, edit func(*folder.Folder) error) error {
	var mounted []string
	for _, c := range e.ledger.All() {
		for _, m := range c.Mounts {
			if m.Type == mount.TypeVolume && m.Name == ref.Volume {
				mounted = append(mounted, c.Subpaths[m.Destination])
			}
		}
	}

	return e.volumes.Edit(ref.Volume, func(dir string) error {
		return useFolder(ref, dir, func(f *folder.Folder) error {
			f.Mounted = mounted
			return edit(f)
		})
	})
}

// readFolder calls read with a folder. It holds up neither a container's start nor a move, however long it takes.
func (e *Engine) readFolder(ref engine.Folder, read func(*folder.Folder) error) error {
	if ref.CheckpointDir != "" {
		return useFolder(ref, ref.CheckpointDir, read)
	}

	// Edit would count as a use of set-aside data, which then never expires.
	if v, err := e.volumes.Describe(ref.Volume); err == nil && v.Aside() {
		return useFolder(ref, v.Dir, read)
	}

	var dir string
	if err := e.volumes.Edit(ref.Volume, func(found string) error { dir = found; return nil }); err != nil {
		return err
	}
	return useFolder(ref, dir, read)
}

func useFolder(ref engine.Folder, dir string, use func(*folder.Folder) error) error {
	f, err := folder.Open(dir, ref.IsBare)
	if err == nil {
		defer f.Close()
		err = use(f)
	}

	switch {
	case errors.Is(err, folder.ErrInvalid), errors.Is(err, folder.ErrConflict), errors.Is(err, folder.ErrInUse):
		return ledger.Errorf(errdefs.ErrInvalidArgument, "volume %s: %s", ref.Volume, err)
	case errors.Is(err, folder.ErrChanged):
		return ledger.Errorf(errdefs.ErrConflict, "volume %s: %s", ref.Volume, err)
	case errors.Is(err, folder.ErrMissing):
		return ledger.Errorf(errdefs.ErrNotFound, "volume %s: %s", ref.Volume, err)
	case err != nil:
		return fmt.Errorf("volume %s: %w", ref.Volume, err)
	}
	return nil
}

// InspectFolder implements engine.Folders.
func (e *Engine) InspectFolder(ctx context.Context, ref engine.Folder, q filelist.Query) (s filelist.State, err error) {
	err = e.readFolder(ref, func(f *folder.Folder) error {
		s, err = f.Answer(ctx, q)
		return err
	})
	return s, err
}

// UploadToFolder implements engine.Folders.
func (e *Engine) UploadToFolder(ctx context.Context, ref engine.Folder, archive io.Reader) error {
	return e.readFolder(ref, func(f *folder.Folder) error { return f.Receive(ctx, archive) })
}

// PushToFolder implements engine.Folders.
func (e *Engine) PushToFolder(ctx context.Context, ref engine.Folder, d filelist.Delivery) error {
	return e.editFolder(ref, func(f *folder.Folder) error { return f.Push(ctx, d) })
}

// PullFromFolder implements engine.Folders.
func (e *Engine) PullFromFolder(ctx context.Context, ref engine.Folder, q filelist.Query, archive io.Writer) error {
	return e.readFolder(ref, func(f *folder.Folder) error { return f.Send(ctx, archive, q.Lists, q.IsOfSetAside) })
}

// ListFolder implements engine.Folders.
func (e *Engine) ListFolder(ctx context.Context, ref engine.Folder, q filelist.PageQuery) (p filelist.Page, err error) {
	err = e.readFolder(ref, func(f *folder.Folder) error {
		p, err = f.List(ctx, q)
		return err
	})
	return p, err
}

// ReadFromFolder implements engine.Folders.
func (e *Engine) ReadFromFolder(ctx context.Context, ref engine.Folder, name string, archive io.Writer) error {
	top := path.Base(path.Join(ref.Volume, name))
	return e.readFolder(ref, func(f *folder.Folder) error { return f.SendTree(ctx, archive, name, top) })
}

// WriteToFolder implements engine.Folders. The volume is locked only once the content has arrived.
func (e *Engine) WriteToFolder(
	ctx context.Context, ref engine.Folder, name string, expected filelist.Content, content io.Reader,
) error {
	var entry filelist.Entry
	err := e.readFolder(ref, func(f *folder.Folder) (err error) {
		entry, err = f.ReceiveFile(name, content)
		return err
	})
	if err != nil {
		return err
	}
	return e.editFolder(ref, func(f *folder.Folder) error { return f.Save(ctx, entry, expected) })
}

// TakeCopies implements engine.Folders.
func (e *Engine) TakeCopies(ctx context.Context, ref engine.Folder, copies []filelist.Copy) error {
	ctx = e.withNamespace(ctx)
	return e.editFolder(ref, func(f *folder.Folder) error {
		return f.TakeCopies(ctx, copies, e.newCopyOpener(ctx), false)
	})
}

// newCopyOpener returns a function that mounts the copy of the service's container which has started last.
func (e *Engine) newCopyOpener(ctx context.Context) folder.CopyOpener {
	return func(wanted filelist.Copy, use func(folder.CopyView) error) error {
		var last *ledger.Container
		var index int
		for _, c := range e.ledger.All() {
			i := slices.IndexFunc(c.Mounts, func(m container.MountPoint) bool {
				return m.Type == mount.TypeImage && m.RW && m.Source == wanted.Image
			})
			hasCopy := i >= 0 && !c.State.StartedAt.IsZero() &&
				c.Config.Labels["com.docker.swarm.service.name"] == wanted.Service
			if hasCopy && (last == nil || c.State.StartedAt.After(last.State.StartedAt)) {
				last, index = c, i
			}
		}
		if last == nil {
			return nil
		}

		layers, err := e.snapshots.Mounts(ctx, imageSnapshotKey(last.ID, index))
		if err != nil {
			return err
		}

		dirs := layerDirs(layers) // the container's own, and the one layer that such an image has
		return c8dmount.WithReadonlyTempMount(ctx, layers, func(dir string) error {
			return use(folder.CopyView{
				Image:     dirs[len(dirs)-1],
				Dir:       dir,
				Top:       last.Subpaths[last.Mounts[index].Destination],
				IsRunning: last.State.Status != container.StateExited,
			})
		})
	}
}

// handOverCopies applies Owned of a new container's spec.
func (e *Engine) handOverCopies(ctx context.Context, c *ledger.Container, s *engine.Spec) error {
	if len(s.Owned) == 0 {
		return nil
	}

	user, err := e.lookupNewUser(ctx, c)
	if err != nil || user.UID == 0 {
		return err
	}

	for i, m := range c.Mounts {
		if !slices.Contains(s.Owned, m.Destination) {
			continue
		}

		err := e.withMountedImage(ctx, c, i, func(top string) error {
			return folder.HandOverCopy(ctx, filepath.Dir(top), filepath.Base(top), user, m.RW)
		})
		if err != nil {
			return fmt.Errorf("give %s to user %s: %w", m.Destination, c.Config.User, err)
		}
	}
	return nil
}

// lookupNewUser returns the user of a container that has not started. It is zero for root, and for an unknown user,
// whom the start reports.
func (e *Engine) lookupNewUser(ctx context.Context, c *ledger.Container) (user filelist.Owner, err error) {
	if c.Config.User == "" {
		return user, nil
	}

	err = e.readNewRootfs(ctx, c, func(dir string) error {
		top, err := os.Open(dir)
		if err != nil {
			return err
		}

		root := rootfs.New(top)
		defer root.Close()

		owner, err := root.LookupUser(c.Config.User)
		if err == nil && owner.Uid != 0 {
			user = filelist.Owner{UID: owner.Uid, GID: owner.Gid}
		}
		return err
	})
	if errdefs.IsInvalidArgument(err) {
		return user, nil
	}
	return user, err
}

// withMountedImage calls f with the path of the image that c.Mounts[i] is going to show.
func (e *Engine) withMountedImage(ctx context.Context, c *ledger.Container, i int, f func(top string) error) error {
	defer os.Remove(filepath.Join(e.tempMountDir(), c.ID))

	unmount, err := e.mountImage(ctx, c, i)
	if err != nil {
		return err
	}

	err = f(e.volumeSource(c, i))
	return errors.Join(err, unmount())
}
