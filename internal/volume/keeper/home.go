package keeper

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine/volume"
)

// A size is kept for sizeCacheFactor times as long as it took to measure, up to maxSizeAge.
const (
	sizeCacheFactor = 100
	maxSizeAge      = 10 * time.Minute
)

// maxEmptySize is what a volume without files may measure, since its directory takes room too.
const maxEmptySize = 1 << 20

var (
	errMissing  = errors.New(`this node no longer has it: see "shoal volume ls --swarm"`)
	errVanished = fmt.Errorf("%w; no user removed it", errMissing)
)

// missingDiskError is [errVanished] for a volume whose stamp is there, but not its data.
type missingDiskError struct{ error }

func (missingDiskError) Unwrap() error { return errVanished }

// volumeHome does the part of a volume's home: it guards the data, and serves it to pullers.
type volumeHome struct {
	keeper *Keeper
	state  *volumeState
	orders orders

	// lifetime is the assignment's. It bounds the work that others ask of the home.
	lifetime context.Context
	// epochNoted means that the notes have the orders' epoch. Only claimData uses it.
	epochNoted bool
}

func newVolumeHome(a *assignment) *volumeHome {
	return &volumeHome{
		keeper:   a.keeper,
		state:    a.state,
		orders:   a.orders,
		lifetime: a.lifetime,
	}
}

// claimData finds or installs the home's data, and stamps it with the limits of the orders.
func (h *volumeHome) claimData(ctx context.Context) (volume.Info, error) {
	stamp := volume.Stamp{
		ID:     h.orders.ID,
		Epoch:  h.orders.Epoch,
		Closed: h.orders.atLastStep(),
		Leased: h.orders.Lease != "",
		// A prune takes no host folder, so it must not take the anchor that leads to one.
		Wanted: h.orders.InUse || h.orders.Moving != nil || cluster.IsAnchor(h.orders.Name),
	}

	local, err := h.keeper.findStamped(h.orders)
	if errors.Is(err, errMissing) {
		local, err = h.obtainData(ctx, stamp)
	}
	if err == nil {
		err = h.keeper.restamp(ctx, local, stamp)
	}
	if err == nil {
		local.Stamp = stamp
		h.expectFiles(ctx, local)
		err = h.keeper.checkDisk(local)
	}
	if err != nil || h.epochNoted {
		return local, err
	}

	err = h.state.updateNotes(func(n *notes) bool {
		changed := n.Held != h.orders.Epoch || !n.DiskNoted
		n.Held, n.Left, n.DiskNoted = h.orders.Epoch, 0, true
		return changed
	})
	h.epochNoted = err == nil
	if h.epochNoted {
		h.discardOwnDiskCopies(ctx)
	}
	return local, err
}

// expectFiles lets the size that version 0.2.0 has reported stand in for a note on the disk, once. That size may be
// old, so it counts only if no container runs, and if an empty directory would displace copies or backups.
func (h *volumeHome) expectFiles(ctx context.Context, local volume.Info) {
	last := h.state.currentReport()
	isProtected := len(h.orders.CopyOn) > 0 || h.orders.Settings.Backup.Place != ""
	if h.epochNoted || !isProtected || last.Epoch != h.orders.Epoch || last.Size <= maxEmptySize {
		return
	}

	isRunning := h.keeper.findRunning(ctx, local, false) != ""
	_ = h.state.updateNotes(func(n *notes) bool { // a full disk must not stop the volume
		if n.DiskNoted || n.Held != h.orders.Epoch {
			return false
		}

		n.DiskNoted = isRunning || h.keeper.store.ExpectFiles(local) == nil
		return n.DiskNoted
	})
}

// restamp lifts a lease before it records that, so that no crash leaves containers frozen for good.
func (k *Keeper) restamp(ctx context.Context, local volume.Info, stamp volume.Stamp) error {
	if local.Leased && !stamp.Leased {
		if err := k.cfg.Engine.LeaseVolume(ctx, local.Name, time.Time{}); err != nil {
			return err
		}
	}

	return k.store.SetStamp(local, stamp)
}

// obtainData returns the data of an epoch that has no stamped volume: at first whatever has the name, later what a
// move has brought or adopted. A volume that was removed and created again does not count.
func (h *volumeHome) obtainData(ctx context.Context, stamp volume.Stamp) (volume.Info, error) {
	last := h.state.currentReport()
	reported := last.Epoch == h.orders.Epoch
	hadData := reported && (!last.Missing || last.Vanished)

	n, err := h.state.readNotes()
	switch {
	case err != nil:
		return volume.Info{}, err
	case n.Left >= h.orders.Epoch:
		return volume.Info{}, errMovedOn
	case n.Held != h.orders.Epoch && n.Adopted == h.orders.Epoch: // the volume is in place
	case n.Held != h.orders.Epoch && h.state.awaitsOwnDisk(h.orders):
		if err := h.installOnOwnDisk(ctx, n.Settings, stamp); err != nil {
			return volume.Info{}, err
		}
	case n.Held == h.orders.Epoch && (h.keeper.store.WasRemoved(stamp) || reported && !hadData):
		return volume.Info{}, errMissing
	case n.Held == h.orders.Epoch, hadData:
		return volume.Info{}, errVanished
	case h.orders.Origin.Mark != "":
		if err := h.copyOrigin(ctx); err != nil {
			return volume.Info{}, err
		}
	case h.orders.Epoch > 1:
		if err := h.installCopy(ctx, n.Settings, stamp); err != nil {
			return volume.Info{}, err
		}
	}

	local, err := h.keeper.store.Describe(h.orders.Name)
	if errdefs.IsNotFound(err) {
		return local, errMissing
	}
	return local, err
}

// installCopy turns the copy into the volume. Another volume of that name is put aside.
func (h *volumeHome) installCopy(ctx context.Context, settings volume.Settings, stamp volume.Stamp) error {
	if err := h.state.lockCopy(ctx); err != nil {
		return err
	}
	defer h.state.unlockCopy(h.orders)

	if err := h.state.copy.Settle(ctx); err != nil {
		return err
	}
	if v := h.state.copy.Version; v == nil || v.Next != h.orders.Epoch {
		return errVanished
	}

	// A planned move has checked this. In a recovery, the data matters more than its limit.
	if err := volume.SetQuota(h.state.copy.Dir(), settings.Quota); err != nil {
		h.state.log.Warn("the volume loses its size limit", "error", err)
		settings.Quota = ""
	}

	store := h.keeper.store
	if other, err := store.Describe(h.orders.Name); err == nil {
		name, err := h.keeper.aside.put(other, time.Time{})
		if err != nil {
			return err
		}

		h.state.log.Warn("put another volume of the same name aside", "as", name)
	}

	h.state.copy = nil
	return store.Install(filepath.Join(h.state.dir, copyDirName), h.orders.Name, settings, stamp)
}

// checkUsable returns why a task may not start with the home's data.
func (h *volumeHome) checkUsable() error {
	_, err := h.keeper.findData(h.orders)
	switch {
	case err != nil:
		return err
	case h.orders.Closed:
		return errors.New("it is being moved or restored")
	case h.orders.Lease != "" && time.Until(h.keeper.store.LeaseEnd(h.orders.Name)) < h.orders.leaseInterval():
		return errors.New("no manager has confirmed that this node is still its primary node")
	}

	return nil
}

// checkOnlyTasks returns an error if the volume has a container that the swarm would not stop for a move.
func (h *volumeHome) checkOnlyTasks(ctx context.Context, local volume.Info) error {
	if name := h.keeper.findRunning(ctx, local, true); name != "" {
		return fmt.Errorf("container %s uses volume %s and is no task: stop it first", name, h.orders.Name)
	}
	return nil
}

// measure returns the size of the home's data, or 0 if it is unknown.
func (h *volumeHome) measure(ctx context.Context) int64 {
	local, err := h.keeper.findData(h.orders)
	if err != nil || local.External || h.state.sizeMu.lock(ctx) != nil {
		return 0
	}
	defer h.state.sizeMu.unlock()

	began := time.Now()
	if began.Before(h.state.sizeExpires) {
		return h.state.size
	}

	size, err := h.state.measureSource(h.lifetime, local.Dir) // if the caller gives up, the next one gets the result
	if err != nil {
		return 0
	}

	h.state.size = size
	h.state.sizeExpires = time.Now().Add(min(sizeCacheFactor*time.Since(began), maxSizeAge))
	h.state.reportSize(size)
	return size
}

// reportSize reports the size of the home's data, if that differs much from the last report.
func (s *volumeState) reportSize(size int64) {
	s.updateReport(func(report *cluster.VolumeReport) {
		if max(size-report.Size, report.Size-size) > size/10 { // each report is a write on every manager
			report.Size = size
		}
	})
}
