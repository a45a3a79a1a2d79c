package view

import (
	"fmt"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/drain"
	"shoal.dev/shoal/internal/lib/text"
)

// maxListedVolumes is how many volumes a problem names.
const maxListedVolumes = 5

// addDrainState says in a node's row how far its drain has come, and notes the data that will not leave by itself.
func (s *Swarm) addDrainState(n *cluster.Node, row *wire.NodeRow) {
	// Nothing leaves a node that is down, and the problems of its volumes say what it has taken along.
	if n.Spec.Availability != swarm.NodeAvailabilityDrain || isDown(row) {
		return
	}

	remains := drain.FindRemains(s.Records, n.ID)
	staying := remains.ListStaying()
	switch {
	case remains.IsUnderWay():
		row.Drain = "draining"
	case len(staying) > 0:
		row.Drain = "holds data"
	default:
		row.Drain = "drained"
	}

	if len(staying) == 0 || cluster.AlertsOff(n.Spec.Labels) {
		return
	}
	s.census.drainProblems = append(s.census.drainProblems, cluster.AlertInfo{
		Rule:    "node-drain",
		Subject: cluster.AlertSubject{Kind: cluster.KindNode, ID: n.ID},
		Level:   cluster.AlertWarning,
		What:    fmt.Sprintf("%s still holds the data of %s", row.Name, text.ListSome(staying, maxListedVolumes)),
		Why: "A drain moves a volume only if a task needs it and another node can take it. " +
			"While the node is switched off, no service can use this data.",
	})
}
