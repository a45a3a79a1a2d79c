package cluster_test

import (
	"slices"

	"shoal.dev/shoal/test/e2e"
)

// findLatest returns the last that the owner has heard from a rule about a subject, or a zero alert.
func findLatest(in *e2e.AlertInbox, rule, subject string) e2e.ReceivedAlert {
	for _, alert := range slices.Backward(in.List()) {
		if alert.Labels.Alertname == rule && alert.Labels.Subject == subject {
			return alert
		}
	}
	return e2e.ReceivedAlert{}
}
