package homes

import (
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// IsLossPlanned reports whether the volume became unavailable during a reboot or an upgrade of its primary node. That
// node most likely still has every write, so only a user may choose a replica instead.
func IsLossPlanned(snap *store.Snapshot, v *cluster.Volume) bool {
	home, isMember := store.Get[*cluster.Node](snap, v.Home)
	return isMember && !v.LostAt.IsZero() && v.LostAt.Before(home.MaintenanceUntil)
}
