// Package planners lists the planners, so that the daemon and the simulator run the same ones in the same order. Each
// is a package under reconcile.
package planners

import (
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/address"
	"shoal.dev/shoal/internal/control/reconcile/alert"
	"shoal.dev/shoal/internal/control/reconcile/authority"
	"shoal.dev/shoal/internal/control/reconcile/autoscale"
	"shoal.dev/shoal/internal/control/reconcile/clock"
	"shoal.dev/shoal/internal/control/reconcile/hooks"
	"shoal.dev/shoal/internal/control/reconcile/idle"
	"shoal.dev/shoal/internal/control/reconcile/images"
	"shoal.dev/shoal/internal/control/reconcile/liveness"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/reap"
	"shoal.dev/shoal/internal/control/reconcile/rebalance"
	"shoal.dev/shoal/internal/control/reconcile/restore"
	"shoal.dev/shoal/internal/control/reconcile/schedule"
	"shoal.dev/shoal/internal/control/reconcile/service"
	"shoal.dev/shoal/internal/control/reconcile/volume"
)

// All returns the leader's planners in the order in which they run.
func All() []reconcile.Planner {
	return []reconcile.Planner{
		clock.Planner{},
		liveness.Planner{},
		schedule.Planner{},
		autoscale.Planner{},
		idle.Planner{},
		service.Planner{},
		address.Planner{},
		hooks.Planner{},
		placement.Planner{},
		rebalance.Planner{},
		restore.Planner{},
		volume.Planner{},
		images.Planner{},
		reap.Planner{},
		authority.Planner{},
		alert.Planner{},
	}
}
