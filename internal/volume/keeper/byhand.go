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
	isFailover := move.Source == cluster.SourceCopy && !move.Requested
	if isObstructed && (move.Source == cluster.SourceHome || isFailover) {
		// The managers choose their next step by the report that has the error.
		a.state.updateReport(func(report *cluster.VolumeReport) { report.IsObstructed = true })
		a.failMove(ctx, fmt.Errorf("the target has other files in a volume %s", a.orders.Name))
	}
	return isObstructed
}

// adoptLocalData does all steps of a move whose source is the target's own volume. That stays untouched until the node
// is the home. Unless a user has asked for the move, it must be a volume that no stack has created, with files.
func (t *moveTarget) adoptLocalData() error {
	local, isUntracked := t.keeper.findUntrackedData(t.orders)
	isByHand := isUntracked && local.Labels[cluster.LabelStack] == ""
	mayTake := isByHand || (t.orders.Moving.Requested && local.Name != "" && local.ID != t.orders.ID)
	if !mayTake {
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
