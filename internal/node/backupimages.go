package node

import (
	"context"
	"fmt"
	"io"
	"os"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/agent"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/volume/restic"
)

// BackupImages implements [httpapi.Maintenance].
func (n *localNode) BackupImages(ctx context.Context, w io.Writer) error {
	snap, err := n.control.Snapshot(ctx)
	if err != nil {
		return err
	}

	var all []engine.ImageContent
	current := snap.CurrentImages()
	for img := range store.List[*cluster.Image](snap) {
		if current[img.ID] && len(snap.ReadyHolders(img)) > 0 {
			all = append(all, agent.ImageContent(img.Ref(), img.Root, img.Index, img.Parts))
		}
	}
	if len(all) == 0 || n.machine.Kept == nil {
		return errdefs.ErrNotFound.WithMessage("no service needs an image that only the swarm has, and a node can give")
	}

	return n.machine.Kept.SaveContent(ctx, all, n.fetchBlobs, w)
}

// BackupImagesTo implements [httpapi.Maintenance].
func (n *localNode) BackupImagesTo(ctx context.Context, place string) (id string, err error) {
	access, err := n.control.BackupAccess(ctx, place)
	if err != nil {
		return "", err
	}

	snap, err := n.control.Snapshot(ctx)
	if err != nil {
		return "", err
	}

	// restic would take a stream that breaks off for a whole one. A file without a name leaves nothing after a crash.
	archive, err := os.CreateTemp(n.cfg.DataRoot, "swarm.images.*")
	if err != nil {
		return "", err
	}
	defer archive.Close()

	if err := os.Remove(archive.Name()); err != nil {
		return "", err
	}
	if err := n.BackupImages(ctx, archive); err != nil {
		return "", err
	}

	id, err = restic.SaveImages(ctx, access, snap.Swarm().ID, archive)
	if err != nil {
		return "", errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf("backup place %s: %v", place, err))
	}
	return id, nil
}
