package store

import "shoal.dev/shoal/internal/cluster"

// Console returns the settings of the team's console, or nil unless it is served.
func (s *Snapshot) Console() *cluster.Console {
	if c, ok := Get[*cluster.Console](s, cluster.SingletonID); ok && c.Enabled {
		return c
	}
	return nil
}
