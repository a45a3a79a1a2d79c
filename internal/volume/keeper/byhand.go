package keeper

import (
	"context"
	"errors"
	"fmt"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine/volume"
)

// findUntrackedData returns the node's volume of the orders' name, if it has files and the swarm has never tracked it.
// A person may have restored a database there.
func (k *Keeper) findUntrackedData(o orders) (_ volume.Info, isFound bool) {
	local, err := k.store.Describe(o.Name)
	if err != nil || local.ID != "" || o.isHome() {
		return local, false
	}

	dir, err := k.store.DescribeDataDir(o.Name)
	return local, err != nil || dir.HasFiles
}

// checkObstacles reports whether the node has files in the volume's place. It ends a move that would replace them,
// unless that is a recovery or a restore which a user has asked for.
func (a *assignment) checkObstacles(ctx context.Context) (isObstructed bool) {
	_, isObstructed = a.keeper.findUntrackedData(a.orders)
	if a.target == nil {
		if !isObstructed && a.orders.isHolder() {
			_, err := a.keeper.judgeOwnDisk(a.orders)
			isObstructed = err != nil
		}
		return isObstructed
	}

	move := a.orders.Moving
	isUnasked := !move.Requested && (move.Source == cluster.SourceCopy || move.Source == cluster.SourceTarget)
	if isObstructed && (move.Source == cluster.SourceHome || isUnasked) {
		// The managers choose their next step by the report that has the error.
		a.state.updateReport(func(report *cluster.VolumeReport) { report.IsObstructed = true })
		a.failMove(ctx, fmt.Errorf("the target has other files in a volume %s", a.orders.Name))
	}
	return isObstructed
}

// adoptLocalData does all steps of a move whose source is the target's own volume. That stays untouched until the node
// is the home. A move that no user has asked for only tells the managers whether there are files, by how it fails.
func (t *moveTarget) adoptLocalData() error {
	local, _ := t.keeper.findUntrackedData(t.orders)
	if !t.orders.Moving.Requested || local.Name == "" || local.ID == t.orders.ID {
		return errors.New("the target has no volume " + t.orders.Name + " that was filled by hand")
	}

	err := t.state.updateNotes(func(n *notes) bool {
		*n = notes{Settings: n.Settings, Adopted: t.orders.Epoch + 1}
		return true
	})
	if err != nil {
		return err
	}

	t.state.updateReport(func(report *cluster.VolumeReport) {
		report.Move, report.Done = t.orders.Moving.ID, cluster.StepLast
	})
	return nil
}
