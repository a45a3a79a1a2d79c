package httpapi

import (
	"context"
	"net/http"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Power reboots the daemon's machine.
type Power interface {
	InspectBoot() shoalapi.Boot
	// Reboot ends the boot with the given ID, so that a repeated request does not end the next one. It returns Conflict
	// if the machine is in another, or cannot reboot.
	Reboot(ctx context.Context, bootID string) error
}

func (a *api) powerRoutes() []route {
	with := requireBackend(a.Power != nil, "reboots")
	return []route{
		get(shoalapi.PathBoot, with(a.inspectBoot)).
			describe("getBoot", "Returns the machine's boot ID, and what would prevent a reboot").
			returns(shoalapi.Boot{}).worksOnAnyNode(),
		post(shoalapi.PathReboot, with(a.reboot)).onThisNode().
			describe("reboot", "Reboots the machine").
			query(
				textParam("boot", "The current boot ID, so that a repeated request does not reboot twice").required(),
			).
			worksOnAnyNode(),
	}
}

func (a *api) inspectBoot(c *call) error { return c.writeJSON(http.StatusOK, a.Power.InspectBoot()) }

func (a *api) reboot(c *call) error { return a.Power.Reboot(c.Context(), c.query.Get("boot")) }
