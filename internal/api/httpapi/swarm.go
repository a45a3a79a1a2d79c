package httpapi

import (
	"net/http"

	"github.com/moby/moby/api/types/swarm"
)

func (a *api) swarmRoutes() []route {
	with := requireBackend(a.Swarm != nil, "swarms")
	return []route{
		post("/swarm/init", with(serveRequest(a.Swarm, Swarm.Init))).
			onThisNode().previewable().withTimeout(membershipTimeout),
		post("/swarm/join", with(serveChange(a.Swarm, Swarm.Join))).
			onThisNode().previewable().withTimeout(membershipTimeout),
		post("/swarm/leave", with(a.leaveSwarm)).onThisNode().previewable().withTimeout(membershipTimeout),
		post("/swarm/unlock", with(serveChange(a.Swarm, Swarm.Unlock))).onThisNode().withTimeout(membershipTimeout),
		get("/swarm/unlockkey", a.withControl(a.unlockKey)).previewable(),
		get("/swarm", a.withControl(serveResult(a.Control, Control.Swarm))).previewable(),
		post("/swarm/update", a.withControl(a.updateSwarm)).onLeader().previewable(),
	}
}

// withControl wraps a handler that needs the Control backend.
func (a *api) withControl(h handlerFunc) handlerFunc {
	return requireBackend(a.Control != nil, "swarms")(h)
}

func (a *api) leaveSwarm(c *call) error {
	return a.Swarm.Leave(c.Context(), c.queryBool("force"))
}

func (a *api) unlockKey(c *call) error {
	key, err := a.Control.UnlockKey(c.Context())
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, swarm.UnlockKeyResponse{UnlockKey: key})
}

func (a *api) updateSwarm(c *call) error {
	var spec swarm.Spec
	if err := c.readJSON(&spec); err != nil {
		return err
	}

	version, err := c.objectVersion("swarm")
	if err != nil {
		return err
	}

	var rotate RotateFlags
	for name, flag := range map[string]*bool{
		"rotateWorkerToken":      &rotate.WorkerToken,
		"rotateManagerToken":     &rotate.ManagerToken,
		"rotateManagerUnlockKey": &rotate.ManagerUnlockKey,
	} {
		*flag, err = c.queryStrictBool(name)
		if err != nil {
			return err
		}
	}

	return a.Control.UpdateSwarm(c.Context(), version, spec, rotate)
}
