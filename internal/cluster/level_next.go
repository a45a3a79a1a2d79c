//go:build shoal_next

package cluster

// Level is the feature level of a mock future version for upgrade tests, which adds a field to the Swarm record.
const Level = Level8 + 1

// next holds the fields that the next version adds to the Swarm record.
type next struct {
	// Motto belongs to the next level.
	Motto string `json:",omitempty"`
}

// Adopt returns a copy of s at [Level] with Motto set, or nil if there is nothing to write.
func Adopt(s *Swarm) *Swarm {
	if s.Motto != "" {
		return nil
	}
	out := s.Clone().(*Swarm)
	out.Level = Level
	out.Motto = "a field of the next version"
	return out
}
