package store

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// OldManagers returns the sorted names of the managers whose version does not support a feature level. Managers that
// are down or being demoted count, since they may read the records again.
func (s *Snapshot) OldManagers(level int) (names []string) {
	for n := range listByIndex[*cluster.Node](s, byManager, byManager) {
		if n.FeatureLevel() < level {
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

// CheckLevel returns an error that names the [Snapshot.OldManagers] for a feature of the given level, if there are any.
func (s *Snapshot) CheckLevel(level int, feature string) error {
	return cluster.CheckManagers(feature, s.OldManagers(level))
}

// ManagersSupport reports whether every manager's version supports a feature level, whatever the swarm's own is.
func (s *Snapshot) ManagersSupport(level int) bool { return len(s.OldManagers(level)) == 0 }

// HasLevel reports whether the swarm's records may use a feature level already. A write that no user asked for is
// skipped until then: it must neither fail a request nor close the way back from an upgrade.
func (s *Snapshot) HasLevel(level int) bool {
	sw := s.Swarm()
	return sw != nil && sw.FeatureLevel() >= level
}

// MayTakeLevel reports whether [Tx.TakeLevel] would raise the level.
func (s *Snapshot) MayTakeLevel(level int) bool {
	sw := s.Swarm()
	return sw != nil && sw.FeatureLevel() < level && sw.FounderLevel >= level && s.ManagersSupport(level)
}

// TakeLevel raises the level for a default that is needed now, unless that would end an upgrade's way back or a
// manager is too old. The transaction must not write the Swarm record otherwise.
func (tx *Tx) TakeLevel(level int) {
	if tx.MayTakeLevel(level) {
		tx.raiseLevel(level)
	}
}

// RequireLevel must precede a write of a feature's records or fields that a user asked for. It raises the swarm's
// feature level in the same transaction, which bars older managers for good, or fails like [Snapshot.CheckLevel]. The
// transaction must not write the Swarm record otherwise.
func (tx *Tx) RequireLevel(level int, feature string) error {
	old := tx.Swarm()
	if old == nil || old.FeatureLevel() >= level {
		return nil
	}
	if err := tx.CheckLevel(level, feature); err != nil {
		return err
	}

	tx.raiseLevel(level)
	return nil
}

func (tx *Tx) raiseLevel(level int) {
	raised := tx.Swarm().Clone().(*cluster.Swarm)
	raised.Level = level
	tx.Write(PutState(raised))
}
