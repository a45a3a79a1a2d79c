package containerd

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/containerd/containerd/v2/core/mount"

	"shoal.dev/shoal/internal/engine/containerd/images"
)

// cAdvisor reads a layer's name from mountsLink/CONTAINER/mount-id, and looks for layersLink/NAME/diff. The links lead
// to the directories of containers and snapshots, so those files are removed with them.
const (
	mountsLink = "image/overlay2/layerdb/mounts"
	layersLink = "overlay2"
)

// awaitStartTimeout keeps a start that hangs from holding up a tool.
const awaitStartTimeout = 10 * time.Second

// ExposeLayers returns Config.Root, and from then on names the containers' layers there as Docker's overlay2 does.
func (e *Engine) ExposeLayers(ctx context.Context) string {
	e.exposeMu.Lock()
	defer e.exposeMu.Unlock()

	if e.exposesLayers {
		return e.cfg.Root
	}
	if err := e.linkLayerDirs(); err != nil {
		e.cfg.Log.Warn("cannot show the containers' layers to Docker's tools", "error", err)
		return e.cfg.Root
	}

	for _, c := range e.ledger.All() {
		if rootfs, err := e.snapshots.Mounts(e.withNamespace(ctx), c.ID); err == nil { // it may be gone
			e.exposeLayer(c.ID, rootfs)
		}
	}

	e.exposesLayers = ctx.Err() == nil
	return e.cfg.Root
}

// linkLayerDirs makes relative links, since tools have the host's files below a directory of their own.
func (e *Engine) linkLayerDirs() error {
	mounts := filepath.Join(e.cfg.Root, mountsLink)
	if err := os.MkdirAll(filepath.Dir(mounts), 0o700); err != nil {
		return err
	}
	if err := ensureSymlink("../../../containers", mounts); err != nil {
		return err
	}

	const snapshotsDir = "containerd/io.containerd.snapshotter.v1." + images.Snapshotter + "/snapshots"
	return ensureSymlink(snapshotsDir, filepath.Join(e.cfg.Root, layersLink))
}

// exposeLayer names a container's writable layer, if this daemon or an earlier one has been asked to.
func (e *Engine) exposeLayer(id string, rootfs []mount.Mount) {
	layers := layerDirs(rootfs)
	if len(layers) == 0 || !exists(filepath.Join(e.cfg.Root, layersLink)) {
		return
	}

	snapshot, upper := filepath.Split(layers[0])
	name, file := filepath.Base(snapshot), filepath.Join(e.cfg.containerDir(id), "mount-id")
	err := ensureSymlink(upper, filepath.Join(snapshot, "diff"))
	if old, _ := os.ReadFile(file); err == nil && string(old) != name { // a tool may be reading it
		err = os.WriteFile(file, []byte(name), 0o600)
	}
	if err != nil {
		e.cfg.Log.Warn("cannot show a container's layer to Docker's tools", "container", id, "error", err)
	}
}

func ensureSymlink(target, path string) error {
	if err := os.Symlink(target, path); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// AwaitStart waits while a container is being started, as Docker's inspect does. cAdvisor asks as soon as the cgroup
// appears, and never names a container that did not run by then.
func (e *Engine) AwaitStart(ctx context.Context, name string) {
	if c, err := e.ledger.Find(name); err != nil || c.Running() {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, awaitStartTimeout)
	defer cancel()

	if _, unlock, err := e.ledger.Lock(ctx, name); err == nil {
		unlock()
	}
}
