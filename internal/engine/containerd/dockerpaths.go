package containerd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	mounttypes "github.com/moby/moby/api/types/mount"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/containerd/mountns"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/dockersocket"
)

// dockerRoot is Docker's data directory. Config.Root has the same layout for volumes and containers.
const dockerRoot = "/var/lib/docker"

// socketLookupTimeout is how long binds that do not respond delay the daemon's start.
const socketLookupTimeout = 2 * time.Second

// SetDockerPaths decides whether containers that start from now on get Shoal's socket and data in place of Docker's,
// even where those exist.
func (e *Engine) SetDockerPaths(toShoal bool) { e.takesDockerPaths.Store(toShoal) }

// resolveBindSource returns the host path to use for a bind mount. Proxies, dashboards and log collectors bind
// Docker's socket and data directory; if those do not exist on this host, or after [Engine.SetDockerPaths], they
// get Shoal's instead.
func (e *Engine) resolveBindSource(source string) string {
	clean := filepath.Clean(source)
	ours, isThere := "", exists
	if clean == "/var/run/docker.sock" || clean == "/run/docker.sock" {
		ours, isThere = e.cfg.ToolsSocket, isSocket // a bind of both it and /run leaves a mount point there
	} else if rest, ok := strings.CutPrefix(clean, dockerRoot); ok && (rest == "" || rest[0] == '/') {
		ours = e.cfg.Root + rest
	}

	if ours == "" || !e.takesDockerPaths.Load() && isThere(source) || !exists(ours) {
		return source
	}

	return ours
}

// checkContainerdBinds refuses a bind of containerd's socket where there is none. It would become an empty directory.
func checkContainerdBinds(h *container.HostConfig) error {
	for _, source := range volume.NamedSources(h) {
		if filepath.IsAbs(source) && strings.HasSuffix(source, "/containerd/containerd.sock") && !exists(source) {
			return ledger.Errorf(errdefs.ErrInvalidArgument, "cannot bind %s: Shoal serves no socket of containerd; "+
				"remove the mount, and have the tool use /var/run/docker.sock", source)
		}
	}

	return nil
}

func isSocket(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().Type() == os.ModeSocket
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// remountAPISockets replaces the previous daemon's dead API socket with the new one in all running containers.
func (e *Engine) remountAPISockets(ctx context.Context) {
	if e.cfg.Socket == "" {
		return
	}

	running := slices.DeleteFunc(slices.Clone(e.ledger.All()), func(c *ledger.Container) bool { return !c.Running() })
	responsive := e.findResponsiveBinds(ctx, running)
	for _, c := range running {
		for _, m := range c.Mounts {
			if m.Type != mounttypes.TypeBind || !responsive[m.Source] {
				continue
			}

			socket := e.findAPISocket(m.Source)
			if socket == "" {
				continue
			}

			if err := e.remountAPISocket(ctx, c, socket, m.Destination, m.RW); err != nil {
				e.cfg.Log.Warn("a container still has the previous daemon's API socket: restart it",
					"container", c.ID, "path", m.Destination, "error", err)
			}
		}
	}
}

// findResponsiveBinds returns the sources of the containers' binds that respond within socketLookupTimeout.
func (e *Engine) findResponsiveBinds(ctx context.Context, containers []*ledger.Container) map[string]bool {
	probes := map[string]*sourceProbe{}
	for _, c := range containers {
		for _, m := range c.Mounts {
			if m.Type == mounttypes.TypeBind {
				probes[m.Source] = e.sources.begin(m.Source)
			}
		}
	}

	ctx, cancel := context.WithTimeout(ctx, socketLookupTimeout)
	defer cancel()

	responsive := map[string]bool{}
	for source, probe := range probes {
		responsive[source] = probe.wait(ctx)
	}
	return responsive
}

// findAPISocket returns the daemon's socket that a bind of source gets, or "".
func (e *Engine) findAPISocket(source string) string {
	for _, socket := range []string{e.cfg.Socket, e.cfg.ToolsSocket} {
		if dockersocket.IsClaimed(e.resolveBindSource(source), socket) {
			return socket
		}
	}
	return ""
}

// remountAPISocket replaces the mount at dest in a running container with an API socket.
func (e *Engine) remountAPISocket(ctx context.Context, c *ledger.Container, socket, dest string, rw bool) error {
	ns, err := e.openProcFile(ctx, c, "ns/mnt", unix.O_RDONLY)
	if err != nil {
		return err
	}
	defer ns.Close()

	fd, err := unix.OpenTree(unix.AT_FDCWD, socket, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return err
	}
	defer unix.Close(fd)

	attr := unix.MountAttr{Propagation: unix.MS_PRIVATE}
	if !rw {
		attr.Attr_set = unix.MOUNT_ATTR_RDONLY
	}

	if err := unix.MountSetattr(fd, "", unix.AT_EMPTY_PATH, &attr); err != nil {
		return err
	}

	return mountns.Do(ns, func() error {
		// Within a bind of the host's /run, the old mount has gone with the file below it.
		if err := unix.Unmount(dest, unix.MNT_DETACH); err != nil && !errors.Is(err, unix.EINVAL) {
			return fmt.Errorf("unmount the old socket: %w", err)
		}
		return unix.MoveMount(fd, "", unix.AT_FDCWD, dest, unix.MOVE_MOUNT_F_EMPTY_PATH)
	})
}
