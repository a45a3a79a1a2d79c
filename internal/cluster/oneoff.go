package cluster

import (
	"time"
)

// ClientTimeout is how long a node keeps a one-off command without a word from its client.
const ClientTimeout = 30 * time.Second

// IsOneOff reports whether the task is the side task of a user's command.
func (t *Task) IsOneOff() bool { return t.Side != nil && t.Side.Kind == SideRun }
