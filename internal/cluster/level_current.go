//go:build !shoal_next

package cluster

// Level is the highest feature level that this version supports.
const Level = Level8

// next is a placeholder for the fields that the next version adds to the Swarm record; see level_next.go.
type next struct{}

// Adopt returns the Swarm record migrated to [Level], or nil if this version migrates nothing.
func Adopt(*Swarm) *Swarm { return nil }
