package cluster

import (
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// ClientTimeout is how long a node keeps a one-off command without a word from its client.
const ClientTimeout = 30 * time.Second

// IsOneOff reports whether the task is the side task of a user's command.
func (t *Task) IsOneOff() bool { return t.Side != nil && t.Side.Kind == SideRun }

// isOneOffContainer reports whether c is that of a one-off command. An older node would start it without its client.
func isOneOffContainer(c *swarm.ContainerSpec) bool { return c.Labels[LabelSide] == string(SideRun) }
