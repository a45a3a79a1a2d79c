package keeper

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/volume/treecopy"
)

const (
	labelTaskID = "com.docker.swarm.task.id"

	// A size is kept for sizeCacheFactor times as long as it took to measure, up to maxSizeAge.
	sizeCacheFactor = 100
	maxSizeAge      = 10 * time.Minute
)

var (
	errMissing  = errors.New(`this node no longer has it: see "shoal volume ls --swarm"`)
	errVanished = fmt.Errorf("%w; no user removed it", errMissing)
)

// reconcile makes the volume of that name on this node what the record says, and reports the outcome.
func (r *role) reconcile() error {
	if err := r.retireOldData(); err != nil {
		return err
	}

	var local volume.Info
	var err error
	if r.isHome() {
		local, err = r.claimData()
	}

	r.reportLaterHome(err)
	missing := errors.Is(err, errMissing)
	if err != nil && !missing {
		return err
	}

	aside := r.tendAside()
	if err := r.ctx.Err(); err != nil { // a size that was not measured would stay unknown
		return err
	}

	r.updateReport(func(report *cluster.VolumeReport) {
		if report.Epoch != r.Epoch || report.Lease != r.Lease {
			report.Lease = ""
		}
		if r.Moving == nil || report.Move != r.Moving.ID {
			report.Move, report.Done, report.Pause, report.MoveErr = "", "", 0, ""
		}
		if !r.keepsCopy() {
			report.CopyErr, report.DiskFault = "", false
		}

		report.Epoch = r.Epoch
		report.Missing = missing
		report.Vanished = errors.Is(err, errVanished)
		report.External = local.External
		report.Aside = aside
	})

	if r.Moving != nil && r.Moving.Source != cluster.SourceCopy {
		r.failMove(r.checkOnlyTasks(local))
	}

	return nil
}

// data returns the local volume if it holds the data of the record's epoch.
func (r *role) data() (volume.Info, error) {
	local, err := r.keeper.store.Describe(r.Name)
	if errdefs.IsNotFound(err) || err == nil && (local.ID != r.ID || local.Epoch < r.Epoch) {
		return volume.Info{}, errMissing
	}
	return local, err
}

// claimData finds or installs the home's data, and stamps it with the record's limits.
func (r *role) claimData() (volume.Info, error) {
	stamp := volume.Stamp{
		ID:     r.ID,
		Epoch:  r.Epoch,
		Closed: r.atLastStep(),
		Leased: r.Lease != "",
		Wanted: r.InUse || r.Moving != nil,
	}

	local, err := r.data()
	if errors.Is(err, errMissing) {
		local, err = r.findData(stamp)
	}
	if err == nil {
		err = r.keeper.restamp(r.ctx, local, stamp)
	}
	if err != nil || r.noted {
		return local, err
	}

	err = r.updateNotes(func(n *notes) bool {
		changed := n.Held != r.Epoch
		n.Held, n.Left = r.Epoch, 0
		return changed
	})
	r.noted = err == nil
	return local, err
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

// findData returns the data of an epoch that has no stamped volume: at first whatever has the name, later what a move
// has brought. A volume that was removed and created again does not count.
func (r *role) findData(stamp volume.Stamp) (volume.Info, error) {
	last := r.currentReport()
	hadData := last.Epoch == r.Epoch && (!last.Missing || last.Vanished)

	n, err := r.readNotes()
	switch {
	case err != nil:
		return volume.Info{}, err
	case n.Left >= r.Epoch:
		return volume.Info{}, errMovedOn
	case n.Held == r.Epoch:
		return volume.Info{}, errMissing
	case hadData: // a removal would have left the notes
		return volume.Info{}, errVanished
	case r.Epoch > 1:
		if err := r.installCopy(n.Settings, stamp); err != nil {
			return volume.Info{}, err
		}
	}

	local, err := r.keeper.store.Describe(r.Name)
	if errdefs.IsNotFound(err) {
		return local, errMissing
	}
	return local, err
}

// installCopy turns the copy into the volume. Another volume of that name is put aside.
func (r *role) installCopy(settings volume.Settings, stamp volume.Stamp) error {
	if err := r.lockCopy(r.ctx); err != nil {
		return err
	}
	defer r.unlockCopy()

	if err := r.copy.Settle(r.ctx); err != nil {
		return err
	}
	if v := r.copy.Version; v == nil || v.Next != r.Epoch {
		return errVanished
	}

	// A planned move has checked this. In a recovery, the data matters more than its limit.
	if err := volume.SetQuota(r.copy.Dir(), settings.Quota); err != nil {
		r.log.Warn("the volume loses its size limit", "error", err)
		settings.Quota = ""
	}

	store := r.keeper.store
	if other, err := store.Describe(r.Name); err == nil {
		name, err := store.PutAside(other, time.Time{})
		if err != nil {
			return err
		}

		r.log.Warn("put another volume of the same name aside", "as", name)
	}

	r.copy = nil
	return store.Install(filepath.Join(r.dir, copyDirName), r.Name, settings, stamp)
}

// checkUsable returns why a task may not start with the home's data.
func (r *role) checkUsable() error {
	_, err := r.data()
	switch {
	case err != nil:
		return err
	case r.Closed():
		return errors.New("it is being moved or restored")
	case r.Lease != "" && time.Until(r.keeper.store.LeaseEnd(r.Name)) < leaseInterval:
		return errors.New("no manager has confirmed that this node is still its home")
	}

	return nil
}

// findRunning returns the name of a running container of the volume, or "". With plainOnly, it skips tasks.
func (r *role) findRunning(local volume.Info, plainOnly bool) string {
	for _, id := range local.Users {
		c, err := r.keeper.cfg.Engine.Inspect(r.ctx, id)
		if err == nil && c.State.Running && (!plainOnly || c.Config.Labels[labelTaskID] == "") {
			return strings.TrimPrefix(c.Name, "/")
		}
	}

	return ""
}

// checkOnlyTasks returns an error if the volume has a container that the swarm would not stop for a move.
func (r *role) checkOnlyTasks(local volume.Info) error {
	if name := r.findRunning(local, true); name != "" {
		return fmt.Errorf("container %s uses volume %s and is no task: stop it first", name, r.Name)
	}
	return nil
}

// measure returns the size of the home's data, or 0 if it is unknown.
func (r *role) measure(ctx context.Context) int64 {
	local, err := r.data()
	if err != nil || local.External || r.sizeMu.lock(ctx) != nil {
		return 0
	}
	defer r.sizeMu.unlock()

	began := time.Now()
	if began.Before(r.sizeExpires) {
		return r.size
	}

	size, err := treecopy.Size(r.ctx, local.Dir) // if the caller gives up, the next one gets the result
	if err != nil {
		return 0
	}

	r.size = size
	r.sizeExpires = time.Now().Add(min(sizeCacheFactor*time.Since(began), maxSizeAge))
	r.updateReport(func(report *cluster.VolumeReport) {
		if max(size-report.Size, report.Size-size) > size/10 { // each report is a write on every manager
			report.Size = size
		}
	})

	return size
}
