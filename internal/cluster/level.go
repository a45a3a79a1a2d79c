package cluster

// Feature levels let managers of different versions share a swarm. Every new record kind, record field and message
// between nodes belongs to a level, and [Level] is the highest that this version supports. Nodes report their level.
// Swarm.Level rises to the lowest level among the managers and never falls.
//
// A feature's data must not be written before the swarm reaches its level: an older manager would drop an unknown
// field when it rewrites the record, and could not decode an entry with an unknown kind. A manager below the swarm's
// level does not participate; see [Swarm.NeedsNewerVersion].

// firstLevel is the level assumed for versions that report none.
const firstLevel = 1

// FeatureLevel returns the highest feature level that the node supports.
func (n *Node) FeatureLevel() int { return max(n.Level, firstLevel) }

// FeatureLevel returns the highest feature level that the swarm's records may use.
func (s *Swarm) FeatureLevel() int { return max(s.Level, firstLevel) }

// NeedsNewerVersion reports whether the swarm's records may use features that this version of Shoal does not support.
func (s *Swarm) NeedsNewerVersion() bool { return s.FeatureLevel() > Level }
