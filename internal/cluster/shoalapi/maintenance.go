package shoalapi

import "time"

// PathVolumeMaintenance takes a [MaintenanceRequest].
const PathVolumeMaintenance = Prefix + "/volumes/maintenance"

// MaintenanceRequest announces that a node is about to go down on purpose. Its volumes then wait for it, instead of
// failing over to their replicas, which lack the latest writes.
type MaintenanceRequest struct {
	// Node is the node's ID or name.
	Node string
	// Window is the time within which the outage will begin, up to 24 hours. The outage may last longer. Zero ends the
	// maintenance.
	Window time.Duration
}
