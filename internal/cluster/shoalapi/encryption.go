package shoalapi

import (
	"fmt"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/text"
)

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
	// BehindNAT names the nodes that others cannot call, sorted. Their tunnels need encryption.
	BehindNAT []string `json:",omitempty"`
	// Ports are the UDP ports on which nodes receive encrypted traffic, sorted.
	Ports []uint16
	// Step is that of the switch under way, from 1 to 3, or 0.
	Step cluster.SwitchStep
	// Failures tells why the last switch ended early, one line for each node.
	Failures []string
}

// PlainTextWarning begins the text of [SwarmEncryption.Exposure], by which clients find it among a daemon's warnings.
const PlainTextWarning = "traffic between nodes is plain text"

// EncryptCommand is the way out of [SwarmEncryption.Exposure].
const EncryptCommand = "shoal swarm update --encrypt"

// Exposure names the networks whose plain text may cross the internet or has to pass NAT, or returns "".
func (e *SwarmEncryption) Exposure() string {
	if len(e.Plain) == 0 || len(e.Public)+len(e.BehindNAT) == 0 {
		return ""
	}

	const shown = 10
	plain := fmt.Sprintf("%s on %s %s",
		PlainTextWarning, text.Plural(len(e.Plain), "network"), text.ListSome(e.Plain, shown))
	if len(e.BehindNAT) > 0 {
		return plain + ", though only encrypted tunnels pass the NAT of " + text.ListSome(e.BehindNAT, shown)
	}

	has := "has a public address"
	if len(e.Public) > 1 {
		has = "have public addresses"
	}
	return fmt.Sprintf("%s, though %s %s", plain, text.ListSome(e.Public, shown), has)
}

// Warnings returns [SwarmEncryption.Exposure], or a switch that ended unconfirmed, with the way out, or nil.
func (e *SwarmEncryption) Warnings() []string {
	if found := e.Exposure(); found != "" {
		return []string{found + "; run: " + EncryptCommand}
	}
	if len(e.Plain) == 0 && len(e.Failures) > 0 {
		return []string{"not every node has confirmed the switch to encryption, so one may still send plain text; " +
			"run: " + EncryptCommand}
	}
	return nil
}
