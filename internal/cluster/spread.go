package cluster

import (
	"iter"

	"github.com/moby/moby/api/types/swarm"
)

const labelZone = "zone"

// ZonePreference is the spread descriptor of [Node.Zone].
const ZonePreference = "engine.labels." + labelZone

// Zone returns the node's availability zone, or "".
func (n *Node) Zone() string { return n.Description.Engine.Labels[labelZone] }

// SpreadsOverZones reports whether the service's tasks use [ZonePreference] if they name no preference. That takes
// ready nodes in two zones.
func (s *Service) SpreadsOverZones(nodes iter.Seq[*Node]) bool {
	if !s.SpreadZones {
		return false
	}

	seen := ""
	for n := range nodes {
		zone := n.Zone()
		if zone == "" || n.Status.State != swarm.NodeStateReady {
			continue
		}
		if seen != "" && zone != seen {
			return true
		}

		seen = zone
	}

	return false
}
