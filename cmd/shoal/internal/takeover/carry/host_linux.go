package carry

import "shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"

// Register makes a node's host answer the operations that a [Carrier] calls.
func Register(*fleet.Host) {}
