package keeper

import (
	"context"
	"errors"

	"shoal.dev/shoal/internal/cluster"
)

// errMovedOn means that the record is older than the node's disk, as after `swarm restore` or `--force-new-cluster`.
// Only a user settles that: on a node's word alone, any node could take a volume for itself.
var errMovedOn = errors.New(
	"its data has moved to another node since the cluster state was saved: see shoal volume ls --swarm")

// hasLaterData reports whether the node has data of an epoch after that of the orders, without being its home.
func (k *Keeper) hasLaterData(o orders) bool {
	local, _ := k.findStamped(o) // missing data has no epoch
	return !o.isHome() && local.Epoch > o.Epoch
}

// reportLaterHome reports where the data has gone if the record is outdated. claimErr is the outcome of claimData.
func (a *assignment) reportLaterHome(ctx context.Context, claimErr error) {
	node := ""
	switch {
	case a.keeper.hasLaterData(a.orders):
		node = a.orders.Node
	case errors.Is(claimErr, errMovedOn):
		n, _ := a.state.readNotes() // claimData has just read them
		node = n.LeftFor
		if a.orders.Moving != nil {
			a.failMove(ctx, claimErr)
		}
	}

	a.state.updateReport(func(report *cluster.VolumeReport) {
		report.LaterOn = node
		report.Epoch = min(report.Epoch, a.orders.Epoch)
	})
}

// forgetLaterEpochs lets the target of a move begin an epoch whose number it had before the record was set back.
func (s *volumeState) forgetLaterEpochs(current uint64) error {
	return s.updateNotes(func(n *notes) bool {
		later := max(n.Held, n.Left, n.Adopted) > current
		*n = notes{Settings: n.Settings}
		return later
	})
}
