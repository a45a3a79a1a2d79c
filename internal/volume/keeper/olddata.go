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
const keepTime = 24 * time.Hour

// oldData looks after what a node has of a volume's earlier epochs.
type oldData struct {
	keeper *Keeper
	state  *volumeState
	orders orders

	// former lists the former homes as they were when the assignment began. It lacks none, since one is added only with
	// a new epoch. It may still have one whose data is gone.
	former []cluster.FormerHome
}

func newOldData(a *assignment, former []cluster.FormerHome) *oldData {
	return &oldData{
		keeper: a.keeper,
		state:  a.state,
		orders: a.orders,
		former: former,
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

	name, err := store.PutAside(local, handedOver)
	if err != nil {
		return err
	}

	d.state.log.Info("put the data of an earlier epoch aside", "as", name, "handed-over", !handedOver.IsZero())
	return d.state.freeSpace()
}

// listAside returns the volume's data of earlier epochs on this node.
func (d *oldData) listAside() []volume.Info {
	return slices.DeleteFunc(d.keeper.store.Stamped(), func(v volume.Info) bool {
		return v.ID != d.orders.ID || !v.Aside()
	})
}

// expireAndDescribe deletes handed-over data whose time is up, unless the home is lost, and describes the rest.
func (d *oldData) expireAndDescribe(ctx context.Context) (list []cluster.AsideData) {
	if len(d.former) == 0 {
		return nil
	}

	known := d.state.currentReport().Aside
	for _, v := range d.listAside() {
		expired := !v.HandedOver.IsZero() && d.keeper.cfg.Now().Sub(v.HandedOver) > keepTime
		if expired && d.orders.LostAt.IsZero() && d.keeper.store.Discard(v, "") == nil {
			continue
		}

		data := cluster.AsideData{Name: v.Name, Epoch: v.Epoch}
		if i := slices.IndexFunc(known, func(a cluster.AsideData) bool { return a.Name == v.Name }); i >= 0 {
			data.Size = known[i].Size
		} else {
			data.Size, _ = treecopy.Size(ctx, v.Dir) // 0 stands for unknown
		}

		list = append(list, data)
	}

	return list
}

// reuseAsCopy turns handed-over data into the node's copy if it has none, so that only changes have to travel. The
// copy must be locked.
func (d *oldData) reuseAsCopy() error {
	for _, v := range d.listAside() {
		if d.state.copy.Version != nil || v.HandedOver.IsZero() {
			continue
		}
		if err := d.state.saveSettings(v.Settings); err != nil {
			return err
		}

		version := treecopy.Version{Epoch: v.Epoch, At: v.HandedOver}
		for _, f := range d.former {
			if f.Epoch == v.Epoch { // the node may have heard of the move days later
				version.At = cmp.Or(f.StoppedAt, version.At)
			}
		}

		return d.state.copy.Replace(version, func(dir string) error { return d.keeper.store.Discard(v, dir) })
	}

	return nil
}
