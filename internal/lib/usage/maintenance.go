package usage

import "time"

// Maintenance says how up to date a node's software is.
type Maintenance struct {
	// ReleasedAt is the date of the node's version of Shoal, or zero if the build has none.
	ReleasedAt time.Time `json:",omitzero"`
	// NeedsReboot means that installed updates take effect only after a reboot.
	NeedsReboot bool `json:",omitempty"`
	// HasNewRoots means that the host's root CAs have changed since the daemon started.
	HasNewRoots bool `json:",omitempty"`
}
