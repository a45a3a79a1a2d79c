package httpapi

import (
	"cmp"
	"context"
	"net/http"
	"strconv"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Upgrades ends the period in which an upgrade can be undone, and follows the switch to encryption.
type Upgrades interface {
	FeatureLevel(ctx context.Context) (int, error)
	CheckLevel(ctx context.Context, level int) (*shoalapi.LevelCheck, error)
	// FinishUpgrade returns FailedPrecondition while a manager has an older version.
	FinishUpgrade(ctx context.Context) error
	Encryption(ctx context.Context) (*shoalapi.SwarmEncryption, error)
}

func (a *api) upgradeRoutes() []route {
	with := requireBackend(a.Upgrades != nil, "upgrades")
	return []route{
		get(shoalapi.PathLevel, with(a.checkLevel)).previewable().
			describe("checkFeatureLevel",
				"Returns the feature level. Also lists the managers that are too old for a level, and says whether "+
					"using that level would end an upgrade").
			query(intParam("needs", "The level to check, by default the newest")).
			returns(shoalapi.LevelCheck{}),
		post(shoalapi.PathFinishUpgrade, with(a.finishUpgrade)).onLeader().previewable().
			describe("finishUpgrade", "Raises the feature level, which rules out a downgrade").
			returns(shoalapi.FinishedUpgrade{}),
		get(shoalapi.PathSwarmEncryption, with(a.swarmEncryption)).previewable().
			describe("getEncryption",
				"Returns the state of network encryption. Lists the unencrypted networks, the public nodes, and the "+
					"progress or failures of a change that the label `shoal.encrypt` started").
			returns(shoalapi.SwarmEncryption{}),
	}
}

func (a *api) checkLevel(c *call) error {
	needs := c.query.Get("needs")
	level, err := strconv.Atoi(cmp.Or(needs, strconv.Itoa(cluster.Level)))
	if err != nil || level < cluster.Level1 {
		return invalidArgument("invalid feature level %q: it must be a number from 1", needs)
	}

	check, err := a.Upgrades.CheckLevel(c.Context(), level)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, check)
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

func (a *api) swarmEncryption(c *call) error {
	e, err := a.Upgrades.Encryption(c.Context())
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, e)
}
