package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/agent"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/disaster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/diskbudget"
	"shoal.dev/shoal/internal/volume/restic"
)

// BackupImages implements [httpapi.Maintenance].
func (n *localNode) BackupImages(ctx context.Context, w io.Writer) error {
	snap, err := n.control.Snapshot(ctx)
	if err != nil {
		return err
	}

	return n.writeImages(ctx, snap, w)
}

func (n *localNode) writeImages(ctx context.Context, snap *store.Snapshot, w io.Writer) error {
	var all []engine.ImageContent
	for _, img := range disaster.NeededImages(snap) {
		if len(snap.ReadyHolders(img)) > 0 {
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

	ctx, stop := n.withLeadership(ctx)
	defer stop()

	id, err = swarmPlaces{n}.SaveImages(ctx, access, snap, restic.SwarmFile{})
	if err != nil && !errdefs.IsNotFound(err) {
		return "", errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf("backup repository %s: %v", place, err))
	}
	return id, err
}

// swarmPlaces implements swarmbackup.Places. It gives restic no streams: one that breaks off would count as whole.
type swarmPlaces struct{ node *localNode }

func (p swarmPlaces) SaveRecords(
	ctx context.Context, to cluster.BackupAccess, snap *store.Snapshot, f restic.SwarmFile,
) (string, error) {
	var records bytes.Buffer
	if err := snap.Backup(&records); err != nil {
		return "", err
	}

	f.Name = restic.RecordsFile
	return p.saveFile(ctx, to, f, bytes.NewReader(records.Bytes()))
}

func (p swarmPlaces) SaveImages(
	ctx context.Context, to cluster.BackupAccess, snap *store.Snapshot, f restic.SwarmFile,
) (string, error) {
	var need diskbudget.Amount
	for _, img := range disaster.NeededImages(snap) {
		need.Bytes += img.Size
	}
	need = diskbudget.ForCopy(need)
	if need.Bytes > p.node.diskRoom() {
		p.node.makeRoom(ctx, need)
	}

	// A file without a name leaves nothing after a crash.
	archive, err := os.CreateTemp(p.node.cfg.DataRoot, "swarm.images.*")
	if err != nil {
		return "", err
	}
	defer archive.Close()

	if err := os.Remove(archive.Name()); err != nil {
		return "", err
	}
	if err := p.node.writeImages(ctx, snap, &boundedFile{archive, p.node.diskRoom()}); err != nil {
		return "", err
	}

	f.Name = restic.ImagesFile
	return p.saveFile(ctx, to, f, archive)
}

func (p swarmPlaces) saveFile(
	ctx context.Context, to cluster.BackupAccess, f restic.SwarmFile, content io.ReadSeeker,
) (string, error) {
	m := p.node.manager()
	f.IsFromFollower = m == nil || m.Backend().Leader() != m.NodeID() // any manager serves a backup by hand
	return restic.SaveSwarm(ctx, to, p.node.resticCache(), f, content)
}

func (p swarmPlaces) Prune(ctx context.Context, in cluster.BackupAccess, keep cluster.Retention) error {
	return restic.PruneSwarm(ctx, in, p.node.resticCache(), keep)
}

// boundedFile ends an archive of images before the node would refuse tasks for its full disk.
type boundedFile struct {
	file *os.File
	room int64
}

func (f *boundedFile) Write(p []byte) (int, error) {
	f.room -= int64(len(p))
	if f.room < 0 {
		return 0, errors.New("the manager's disk has no room for a temporary archive of the images: free some")
	}
	return f.file.Write(p)
}
