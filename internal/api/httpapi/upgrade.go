package httpapi

import "context"

// Upgrades ends the period in which an upgrade can be undone.
type Upgrades interface {
	// FinishUpgrade returns FailedPrecondition while a manager has an older version.
	FinishUpgrade(ctx context.Context) error
}

func (a *api) upgradeRoutes() []route {
	with := requireBackend(a.Upgrades != nil, "upgrades")
	finish := func(c *call) error { return a.Upgrades.FinishUpgrade(c.Context()) }
	return []route{post("/shoal/v1/swarm/finish-upgrade", with(finish))}
}
