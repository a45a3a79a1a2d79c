package wire

import (
	"shoal.dev/shoal/internal/cluster"
)

// Alerts is the view "alerts". Only admins get Rules and Receivers.
type Alerts struct {
	Alerts    []cluster.AlertStatus // firing, pending, then cleared ones
	Warnings  []string              // why Alerts is incomplete
	Silences  []*cluster.Silence
	Rules     []cluster.AlertRuleStatus
	Receivers []cluster.ReceiverStatus
	Can       []string
}
