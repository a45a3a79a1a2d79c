package control

import (
	"cmp"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/runnable"
)

// checkRunnable rejects settings that can work on no node. A service may keep the ones it already has, so that it
// can still be scaled and mended step by step. old is nil for a new service.
func checkRunnable(s, old *cluster.Service) error {
	known := map[string]bool{}
	if old != nil {
		for _, err := range runnable.Problems(&old.Spec) {
			known[err.Error()] = true
		}
	}

	for _, err := range runnable.Problems(&s.Spec) {
		if !known[err.Error()] {
			return invalidArgument("service %s: %s", s.Spec.Name, err)
		}
	}

	return nil
}

// checkTaskDefaults rejects a swarm's defaults with which no task could start.
func checkTaskDefaults(d swarm.TaskDefaults) error {
	if err := cluster.CheckTaskDefaultsSupported(d); err != nil {
		return err
	}

	return cmp.Or(runnable.Problems(&swarm.ServiceSpec{TaskTemplate: swarm.TaskSpec{LogDriver: d.LogDriver}})...)
}
