package keeper

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/volume/treecopy"
)

// keepTime is how long a node keeps data that it has handed over, and a copy that it is no longer asked for.
// It is measured in uptime, so that no jump of a clock shortens it.
const keepTime = 24 * time.Hour

// oldData looks after what a node has of a volume's earlier epochs.
type oldData struct {
	keeper *Keeper
	state  *volumeState
	orders orders

	// former lists the former homes as they were when the assignment began. It lacks none, since one is added only with
	// a new epoch. It may still have one whose data is gone.
	former []cluster.FormerHome
	// measured has the names of the old data that this assignment has tried to measure.
	measured map[string]bool
}

func newOldData(a *assignment, former []cluster.FormerHome) *oldData {
	return &oldData{
		keeper:   a.keeper,
		state:    a.state,
		orders:   a.orders,
		former:   former,
		measured: map[string]bool{},
	}
}

// putAside ends the containers that use data of an earlier epoch, and puts it aside.
func (d *oldData) putAside(ctx context.Context) error {
	store := d.keeper.store
	local, err := store.Describe(d.orders.Name)
	if err != nil || local.ID != d.orders.ID || local.Epoch >= d.orders.Epoch {
		return nil // no container can start with a volume that is missing or damaged
	}

	// Stopping comes first, since it needs no disk space. PutAside fails if another container starts meanwhile.
	for _, id := range local.Users {
		err := d.keeper.cfg.Engine.Stop(ctx, id, engine.StopOptions{Signal: "SIGKILL"})
		if err != nil && !errdefs.IsNotFound(err) {
			return err
		}
	}

	if d.state.awaitsOwnDisk(d.orders) { // the folder stays, and its files are set aside by a copy
		return nil
	}

	// A mount point cannot be renamed. Demanding a lease, which this node no longer gets, keeps containers out.
	if disk, _ := store.FindOwnDisk(local.Name); disk.IsWholeFolder && !local.Leased {
		stamp := local.Stamp
		stamp.Leased = true
		if err := store.SetStamp(local, stamp); err != nil {
			return err
		}
		local.Stamp = stamp
	}

	err = d.state.updateNotes(func(n *notes) bool {
		n.Left, n.LeftFor = local.Epoch, d.orders.Home
		return true
	})
	if err != nil {
		return err
	}

	var handedOver time.Time
	whole := func(f cluster.FormerHome) bool {
		return f.Node == d.orders.Node && f.Epoch == local.Epoch && f.HandedOver
	}
	if local.Closed && slices.ContainsFunc(d.former, whole) {
		handedOver = d.keeper.cfg.Now().UTC()
	}

	name, err := d.keeper.aside.put(local, handedOver)
	if err != nil {
		return err
	}

	d.state.log.Info("put the data of an earlier epoch aside", "as", name, "handed-over", !handedOver.IsZero())
	delete(d.state.keepUntil, name)
	if d.state.hadNoConnection.Swap(false) {
		d.stampUnconnected(name)
	}
	return d.state.freeSpace()
}

// stampUnconnected notes that only tasks without a connection have written to the named data. Without that note, the
// data stays for good, so errors lose nothing.
func (d *oldData) stampUnconnected(name string) {
	if v, err := d.keeper.store.Describe(name); err == nil {
		stamp := v.Stamp
		stamp.IsUnconnected = true
		_ = d.keeper.store.SetStamp(v, stamp)
	}
}

// expireAndDescribe deletes old data whose time is up, and describes the rest.
func (d *oldData) expireAndDescribe(ctx context.Context) (list []cluster.AsideData) {
	// A restored cluster state may have no former home for the data. It is still described, so that a user can go
	// back to it.
	mayExpire := len(d.former) > 0

	known := d.state.currentReport().Aside
	for _, v := range d.keeper.aside.list(d.orders.ID) {
		// An error means that it has to stay, that a container uses it, or that a disk is mounted in it.
		if mayExpire && d.keeper.deleteVersion(d.describeAside(ctx, v), tidyingUp) == nil {
			delete(d.state.keepUntil, v.Name)
			continue
		}

		// Measuring visits every file. After a restore, stopped services wait for the first report, so it has no size.
		data := cluster.AsideData{Name: v.Name, Epoch: v.Epoch}
		if i := slices.IndexFunc(known, func(a cluster.AsideData) bool { return a.Name == v.Name }); i >= 0 {
			data.Size = d.measureOnce(ctx, v, known[i].Size)
		}

		list = append(list, data)
	}

	return list
}

// measureOnce returns the size of old data. It measures only if no size is reported, and does not repeat a failure.
func (d *oldData) measureOnce(ctx context.Context, v volume.Info, reported int64) int64 {
	if reported > 0 || d.measured[v.Name] {
		return reported
	}

	d.measured[v.Name] = true
	size, _ := treecopy.Size(ctx, v.Dir) // 0 stands for unknown
	return size
}

// describeAside returns the record of data that was put aside.
func (d *oldData) describeAside(ctx context.Context, v volume.Info) dataVersion {
	move := d.orders.Moving
	version := dataVersion{aside: v}
	version.isBeingRestored = move != nil && move.Source == cluster.SourceAside && move.AsideEpoch == v.Epoch

	// The record is not enough: those of version 0.6.0 also mark the data of tasks that took jobs from a queue.
	isUnvisited := func(f cluster.FormerHome) bool { return f.IsUnvisited && f.Node == d.orders.Node && f.Epoch == v.Epoch }
	switch {
	case !v.HandedOver.IsZero():
		version.retention, version.isExpired = keptUntilExpiry, d.hasHandoverExpired(ctx, v)
	case v.IsUnconnected && slices.ContainsFunc(d.former, isUnvisited):
		version.retention, version.isExpired = keptUntilExpiry, d.hasUnconnectedExpired(v)
	}
	return version
}

// hasHandoverExpired reports whether the volume has not been lost for keepTime since v was handed over. While the
// volume is lost, this may be the last of its data, so a prune spares it too.
func (d *oldData) hasHandoverExpired(ctx context.Context, v volume.Info) bool {
	k, lost := d.keeper, !d.orders.LostAt.IsZero()
	now, until := k.cfg.Uptime(), d.state.keepUntil[v.Name]
	switch {
	case lost != v.Wanted:
		stamp := v.Stamp
		stamp.Wanted = lost
		_ = k.store.SetStamp(v, stamp) // the next check tries again
		fallthrough
	case lost, until == 0:
		d.state.keepUntil[v.Name] = now + keepTime
		return false
	case now < until:
		return false
	}

	// A node that is cut off would not have heard of a loss.
	d.state.keepUntil[v.Name] = now + sweepInterval
	return k.postReports(ctx, nil) == nil && ctx.Err() == nil
}

// hasUnconnectedExpired reports whether the time is up for what tasks without any connection wrote before a start copy
// replaced it. Only the newest is kept, for keepTime, so that a pipeline which keeps failing cannot fill the disk.
func (d *oldData) hasUnconnectedExpired(v volume.Info) bool {
	hasNewer := slices.ContainsFunc(d.former, func(f cluster.FormerHome) bool {
		return f.IsUnvisited && f.Node == d.orders.Node && f.Epoch > v.Epoch
	})

	now := d.keeper.cfg.Uptime()
	d.state.keepUntil[v.Name] = cmp.Or(d.state.keepUntil[v.Name], now+keepTime)
	return hasNewer || now >= d.state.keepUntil[v.Name]
}

// reuseAsCopy turns handed-over data into the node's copy if it has none, so that only changes have to travel. The
// copy must be locked.
func (d *oldData) reuseAsCopy() error {
	for _, v := range d.keeper.aside.list(d.orders.ID) {
		if d.state.copy.Version != nil || v.HandedOver.IsZero() {
			continue
		}
		if d.keeper.store.CheckReplaceable(v.Name) != nil { // the copy's passes would overwrite the user's disk
			continue
		}
		if err := d.state.saveSettings(v.Settings); err != nil {
			return err
		}

		version := treecopy.Version{Epoch: v.Epoch, At: v.HandedOver, Node: d.orders.Node}
		for _, f := range d.former {
			if f.Epoch == v.Epoch { // the node may have heard of the move days later
				version.At = cmp.Or(f.StoppedAt, version.At)
			}
		}

		reused := func(dir string) dataVersion { return dataVersion{retention: notKept, aside: v, reuseAt: dir} }
		return d.state.copy.Replace(version, func(dir string) error { return d.keeper.deleteVersion(reused(dir), tidyingUp) })
	}

	return nil
}
