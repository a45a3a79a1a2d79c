package control

import (
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/idle"
)

// checkSleepLabel refuses a service that may sleep and has clients which could not wake it. The rest of its stack may
// be yet to come, and is checked by a deploy and again before each sleep.
func checkSleepLabel(s *cluster.Service) error {
	if !cluster.MaySleep(&s.Spec) {
		return nil
	}
	if obstacle := idle.FindOwnObstacle(&s.Spec); obstacle != "" {
		return invalidArgument("invalid label %s: %s", cluster.LabelSleepAfter, obstacle)
	}
	return nil
}
