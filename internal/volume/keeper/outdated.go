package keeper

import (
	"errors"

	"shoal.dev/shoal/internal/cluster"
)

// errMovedOn means that the record is older than the node's disk, as after `swarm restore` or `--force-new-cluster`.
// Only a user settles that: on a node's word alone, any node could take a volume for itself.
var errMovedOn = errors.New("its data has moved to another node since the swarm's records were saved: " +
	"see shoal volume ls --swarm")

// hasLaterData reports whether the node has data of an epoch after the record's, without being its home.
func (r *role) hasLaterData() bool {
	local, _ := r.data() // missing data has no epoch
	return !r.isHome() && local.Epoch > r.Epoch
}

// reportLaterHome reports where the data has gone if the record is outdated. claimErr is the outcome of claimData.
func (r *role) reportLaterHome(claimErr error) {
	node := ""
	switch {
	case r.hasLaterData():
		node = r.keeper.cfg.NodeID
	case errors.Is(claimErr, errMovedOn):
		n, _ := r.readNotes() // claimData has just read them
		node = n.LeftFor
		if r.Moving != nil {
			r.failMove(claimErr)
		}
	}

	r.updateReport(func(report *cluster.VolumeReport) {
		report.LaterOn = node
		report.Epoch = min(report.Epoch, r.Epoch)
	})
}

// forgetLaterEpochs lets the target of a move begin an epoch whose number it had before the record was set back.
func (r *role) forgetLaterEpochs() error {
	return r.updateNotes(func(n *notes) bool {
		later := max(n.Held, n.Left) > r.Epoch
		*n = notes{Settings: n.Settings}
		return later
	})
}
