package httpapi

import (
	"context"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Upgrades ends the period in which an upgrade can be undone.
type Upgrades interface {
	// FinishUpgrade returns FailedPrecondition while a manager has an older version.
	FinishUpgrade(ctx context.Context) error
}

func (a *api) upgradeRoutes() []route {
	with := requireBackend(a.Upgrades != nil, "upgrades")
	finish := func(c *call) error { return a.Upgrades.FinishUpgrade(c.Context()) }
	return []route{post(shoalapi.PathFinishUpgrade, with(finish)).onLeader()}
}
