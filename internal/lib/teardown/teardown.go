// Package teardown holds what `shoal uninstall` and `shoald teardown` agree on. The daemon's program removes what a
// daemon has made on its host, since its packages know what that is; the client removes what an installation has made.
package teardown

import "errors"

// ErrInContainer refuses a teardown that would kill itself.
var ErrInContainer = errors.New("this was started from one of Shoal's containers, and would end with it:\n" +
	"log in to the machine and run it there")

// The arguments of shoald are Command, at most one of the options, and then any of the daemon's flags.
const (
	Command = "teardown"
	// SurveyOption prints a [Survey] as JSON and changes nothing.
	SurveyOption = "--survey"
	// PurgeOption also deletes the data and the configuration.
	PurgeOption = "--purge"
)

// Membership says whether other machines depend on a host.
type Membership string

// The memberships.
const (
	Alone   Membership = "alone"   // in no swarm, or its only node
	Shared  Membership = "shared"  // in a swarm with other nodes
	Unknown Membership = "unknown" // its record of the swarm is unreadable
)

// Survey describes a host before its teardown.
type Survey struct {
	// InContainer means that a teardown would fail with [ErrInContainer].
	InContainer bool
	Membership  Membership
	// NodeID is empty outside a swarm.
	NodeID   string
	DataRoot string
	// KeptBecause says why a purge would not delete DataRoot. It is empty if it would.
	KeptBecause string
	Volumes     []Volume
	// Copies has the IDs of the swarm's volumes of which the machine keeps a copy.
	Copies []string `json:",omitempty"`
}

// Volume is a volume in the data root.
type Volume struct {
	Name string
	// Elsewhere means that its files are behind a mount or a link, where a purge leaves them.
	Elsewhere bool
}
