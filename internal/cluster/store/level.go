package store

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// UpgradeIsFinished is [cluster.Swarm.UpgradeIsFinished], and true while there is no swarm to upgrade.
func (s *Snapshot) UpgradeIsFinished() bool {
	sw := s.Swarm()
	return sw == nil || sw.UpgradeIsFinished()
}

// OldManagers returns the sorted names of the managers whose level is below the given one. Managers that are down or
// being demoted count, since they may read the records again.
func (s *Snapshot) OldManagers(level int) (names []string) {
	if sw := s.Swarm(); sw != nil && sw.Level >= level {
		return nil // an older manager stops by itself
	}

	for n := range listByIndex[*cluster.Node](s, byManager, byManager) {
		if n.Level < level {
			names = append(names, n.Description.Hostname)
		}
	}

	slices.Sort(names)
	return names
}

// byManager names the index of the nodes that are managers, or are being promoted or demoted.
const byManager = "manager"

func managerMark(o cluster.Object) string {
	if n := o.(*cluster.Node); n.Spec.Role == swarm.NodeRoleManager || n.ManagerStatus != nil {
		return byManager
	}
	return ""
}
