package shoalapi

import "shoal.dev/shoal/internal/cluster"

// PathSwarmEncryption responds to a GET with a [SwarmEncryption].
const PathSwarmEncryption = Prefix + "/swarm/encryption"

// SwarmEncryption tells which traffic between nodes is encrypted, and how far a switch is.
type SwarmEncryption struct {
	// Encrypts means that new networks are encrypted.
	Encrypts bool
	// Plain names the networks that are not encrypted, sorted.
	Plain []string
	// Public names the nodes whose tunnels end at a public address, sorted.
	Public []string
	// Step is that of the switch under way, from 1 to 3, or 0.
	Step cluster.SwitchStep
	// Failures tells why the last switch ended early, one line for each node.
	Failures []string
}
