package containerd

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/sys/mountinfo"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/fstab"
)

// After a boot, a share or a disk may be mounted late or never. A task that started before that would write to the
// folder beneath the mount point, where the mount then hides its files. So the engine notes each mount point above the
// source of a task's bind, in a file of its own that a user can remove. Only the file's existence counts.
//
// Mounts below the source count only if the host's fstab has them. Others come and go, as a USB stick in /media does.

const hostMountFormat = durable.Format(1)

// checkHostMounts returns [engine.ErrUnmounted] if a task binds a path below a noted mount point where nothing is
// mounted. The sources must have responded to [Engine.checkSources].
func (e *Engine) checkHostMounts(ctx context.Context, c *ledger.Container) error {
	var paths []string
	for _, source := range e.listTaskBinds(ctx, c) {
		paths = append(paths, source, resolveExistingPart(source))
	}
	return e.compareHostMounts(append(paths, e.listInnerMounts(c)...))
}

// listTaskBinds returns the host paths whose mounts a task needs. Other containers start regardless, as in Docker.
func (e *Engine) listTaskBinds(ctx context.Context, c *ledger.Container) (sources []string) {
	if c.Damaged || !ledger.IsTask(c.Config) {
		return nil
	}

	for _, m := range c.Mounts {
		isShared := m.Propagation == mount.PropagationShared || m.Propagation == mount.PropagationRShared
		switch {
		case m.Type == mount.TypeBind && isShared: // the task may mount the source itself, as rclone does
			sources = append(sources, filepath.Dir(filepath.Clean(m.Source)))
		case m.Type == mount.TypeBind:
			sources = append(sources, filepath.Clean(m.Source))
		case m.Type == mount.TypeVolume:
			if v, err := e.volumes.Inspect(ctx, m.Name); err == nil && bindsHostFolder(v.Options) {
				sources = append(sources, filepath.Clean(v.Options["device"]))
			}
		}
	}
	return sources
}

// listInnerMounts returns the mount points of the host's fstab that lie below the sources of a task's binds.
func (e *Engine) listInnerMounts(c *ledger.Container) (inner []string) {
	if c.Damaged || !ledger.IsTask(c.Config) {
		return nil
	}

	for _, m := range c.Mounts {
		if !needsInnerMounts(c, m) {
			continue
		}

		// No point begins with "//", so a monitoring agent that binds the root does not wait for each disk.
		below := resolveIfPresent(m.Source) + "/"
		for _, point := range fstab.ListMountPoints(cmp.Or(e.fstabPath, fstab.Path)) {
			if strings.HasPrefix(point, below) {
				inner = append(inner, point)
			}
		}
	}
	return inner
}

// needsInnerMounts reports whether a mount is a bind that would write beneath a late mount, or never show it.
func needsInnerMounts(c *ledger.Container, m container.MountPoint) bool {
	followsHost := m.Propagation == mount.PropagationRSlave || m.Propagation == mount.PropagationRShared
	if m.Type != mount.TypeBind || followsHost && !m.RW {
		return false
	}

	return !slices.ContainsFunc(cmp.Or(c.HostConfig, &container.HostConfig{}).Mounts, func(given mount.Mount) bool {
		isSame := filepath.Clean(given.Target) == filepath.Clean(m.Destination)
		return isSame && given.BindOptions != nil && given.BindOptions.NonRecursive
	})
}

// bindsHostFolder reports whether a volume's options make it a bind of the absolute path in "device".
func bindsHostFolder(options map[string]string) bool {
	flags := strings.Split(options["o"], ",")
	isBind := slices.Contains(flags, "bind") || slices.Contains(flags, "rbind")
	return isBind && filepath.IsAbs(options["device"])
}

// resolveIfPresent returns a path without links, or as it is if it does not exist.
func resolveIfPresent(path string) string {
	resolved, _ := filepath.EvalSymlinks(path)
	return cmp.Or(resolved, filepath.Clean(path))
}

// resolveExistingPart returns the longest part of an absolute path that exists, without links.
func resolveExistingPart(path string) string {
	for ; path != "/"; path = filepath.Dir(path) {
		if resolved, err := filepath.EvalSymlinks(path); err == nil {
			return resolved
		}
	}
	return path
}

// compareHostMounts notes the mount points at and above absolute paths, and fails if a noted one is missing.
func (e *Engine) compareHostMounts(paths []string) error {
	if len(paths) == 0 {
		return nil
	}

	mounts, err := mountinfo.GetMounts(nil)
	if err != nil {
		return err
	}

	isMounted := map[string]bool{}
	for _, m := range mounts {
		isMounted[m.Mountpoint] = true
	}

	for _, path := range paths {
		for dir := path; dir != "/"; dir = filepath.Dir(dir) {
			note := filepath.Join(e.cfg.Root, "host-mounts", fmt.Sprintf("%.8x.json", sha256.Sum256([]byte(dir))))
			switch isNoted := exists(note); {
			case overlap(dir, cmp.Or(e.cfg.DataRoot, e.cfg.Root)): // the daemon's own disk, or a mount of its own
			case isMounted[dir] && !isNoted:
				e.writeHostMount(note, dir)
			case !isMounted[dir] && isNoted:
				return ledger.Errorf(engine.ErrUnmounted, "waiting for %s to be mounted, as it was before. "+
					"To use %s without that mount, remove %s on the node", dir, path, note)
			}
		}
	}
	return nil
}

// writeHostMount only logs a failure, because a full disk must not stop a task. The next start tries again.
func (e *Engine) writeHostMount(note, point string) {
	err := durable.MkdirAll(filepath.Dir(note), 0o700)
	if err == nil {
		err = hostMountFormat.Write(note, struct{ MountPoint string }{point})
	}
	if err != nil {
		e.cfg.Log.Warn("cannot note the mount of a host folder", "path", point, "error", err)
	}
}
