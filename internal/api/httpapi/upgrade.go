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
	CheckLevel(ctx context.Context, level int) (*shoalapi.LevelCheck, error)
	// FinishUpgrade returns FailedPrecondition while a manager has an older version.
	FinishUpgrade(ctx context.Context) (*shoalapi.FinishedUpgrade, error)
	Encryption(ctx context.Context) (*shoalapi.SwarmEncryption, error)
}

func (a *api) upgradeRoutes() []route {
	with := requireBackend(a.Upgrades != nil, "upgrades")
	return []route{
		get(shoalapi.PathLevel, with(a.checkLevel)).previewable().
			describe("checkFeatureLevel",
				"Returns the level of the cluster state. Also lists the managers that are below a level, and tells "+
					"if a change of a stack would finish an upgrade").
			query(intParam("needs", "The level to check, by default the newest")).
			returns(shoalapi.LevelCheck{}),
		post(shoalapi.PathFinishUpgrade, with(serveResult(a.Upgrades, Upgrades.FinishUpgrade))).
			onLeader().previewable().
			describe("finishUpgrade", "Finishes an upgrade, which rules out a downgrade").
			returns(shoalapi.FinishedUpgrade{}),
		get(shoalapi.PathSwarmEncryption, with(serveResult(a.Upgrades, Upgrades.Encryption))).previewable().
			describe("getEncryption",
				"Returns the state of network encryption. Lists the unencrypted networks, the public nodes, and the "+
					"progress or failures of a change that the label `shoal.encrypt` started").
			returns(shoalapi.SwarmEncryption{}),
	}
}

func (a *api) checkLevel(c *call) error {
	needs := c.query.Get("needs")
	level, err := strconv.Atoi(cmp.Or(needs, strconv.Itoa(cluster.Level)))
	if err != nil || level < 1 {
		return invalidArgument("invalid level %q: it must be a number from 1", needs)
	}

	check, err := a.Upgrades.CheckLevel(c.Context(), level)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, check)
}

// forThisRelease wraps the handler of a change of a stack. A client of another release reads files by other rules,
// and would not send what this release expects.
func (a *api) forThisRelease(next handlerFunc) handlerFunc {
	return func(c *call) error {
		if shoalapi.IsClientOfOtherRelease(c.UserAgent()) {
			return a.refuseClient()
		}
		return next(c)
	}
}

func (a *api) refuseClient() error {
	return invalidArgument("the swarm runs Shoal %s, and this client is of another release: "+
		"use the client of version %[1]s", a.Version)
}
