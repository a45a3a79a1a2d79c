package httpapi

import (
	"context"
	"net/http"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Upgrades ends the period in which an upgrade can be undone.
type Upgrades interface {
	FeatureLevel(ctx context.Context) (int, error)
	// FinishUpgrade returns FailedPrecondition while a manager has an older version.
	FinishUpgrade(ctx context.Context) error
}

func (a *api) upgradeRoutes() []route {
	with := requireBackend(a.Upgrades != nil, "upgrades")
	return []route{post(shoalapi.PathFinishUpgrade, with(a.finishUpgrade)).onLeader().previewable()}
}

func (a *api) finishUpgrade(c *call) error {
	from, err := a.Upgrades.FeatureLevel(c.Context())
	if err != nil {
		return err
	}
	if err := a.Upgrades.FinishUpgrade(c.Context()); err != nil {
		return err
	}

	return c.writeJSON(http.StatusOK, shoalapi.FinishedUpgrade{From: from, To: cluster.Level})
}
