package cluster

import (
	"fmt"

	"github.com/containerd/errdefs"
)

// Each release has a level, which is one higher than that of the release before. Nodes report their level, and
// Swarm.Level is the level that a manager needs to read the records.
//
// A swarm runs at most two releases at a time. Until its upgrade is finished, Swarm.Level is [PreviousLevel] and the
// managers store only what the release before reads, so they can go back to it. Package migrate finishes the upgrade.
// No other code compares levels, except to send a worker of the release before what it understands.
const (
	// Level is the level of this release.
	Level = 9
	// PreviousLevel is the level of [PreviousRelease], the oldest release whose nodes can be part of the swarm.
	PreviousLevel   = Level - 1
	PreviousRelease = "0.7.0"
)

// UpgradeIsFinished reports whether the records may use all that this release knows. It is true for a new swarm.
func (s *Swarm) UpgradeIsFinished() bool { return s.Level >= Level && s.NextMigration == 0 }

// NeedsNewerVersion reports whether a later release has written the swarm's records.
func (s *Swarm) NeedsNewerVersion() bool { return s.Level > Level }

// IsTooOld reports whether the node last ran a version that [CheckNodeLevel] refuses.
func (n *Node) IsTooOld() bool { return n.Level < PreviousLevel }

// TooOldAdvice is what to do about a node that [Node.IsTooOld].
const TooOldAdvice = "run 'sudo shoal setup' on that node with the current client"

// CheckNodeLevel returns a FailedPrecondition error if a node of that level is older than [PreviousRelease]. It would
// ignore settings of its tasks, such as an egress list.
func CheckNodeLevel(node string, level int) error {
	if level >= PreviousLevel {
		return nil
	}
	return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(
		"node %s runs a version of Shoal before %s, which cannot be part of this swarm: %s",
		node, PreviousRelease, TooOldAdvice))
}
