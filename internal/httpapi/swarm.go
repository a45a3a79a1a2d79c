package httpapi

import (
	"net/http"

	"github.com/moby/moby/api/types/swarm"
)

func (a *api) swarmRoutes() []route {
	with := requireBackend(a.Swarm != nil, "swarms")
	return []route{
		post("/swarm/init", with(a.initSwarm)).lasting(MembershipTime),
		post("/swarm/join", with(a.joinSwarm)).lasting(MembershipTime),
		post("/swarm/leave", with(a.leaveSwarm)).lasting(MembershipTime),
		post("/swarm/unlock", with(a.unlockSwarm)).lasting(MembershipTime),
		get("/swarm/unlockkey", a.managed(a.unlockKey)),
		get("/swarm", a.managed(a.inspectSwarm)),
		post("/swarm/update", a.managed(a.updateSwarm)),
	}
}

// withControl wraps a handler that needs the Control backend.
func (a *api) managed(h handlerFunc) handlerFunc {
	return func(c *call) error {
		if err := need(a.Control != nil, "swarms"); err != nil {
			return err
		}
		return h(c)
	}
}

func (a *api) initSwarm(c *call) error {
	var r swarm.InitRequest
	if err := c.json(&r); err != nil {
		return err
	}

	id, err := a.Swarm.Init(c.Context(), r)
	if err != nil {
		return err
	}

	return c.reply(http.StatusOK, id)
}

func (a *api) joinSwarm(c *call) error {
	var r swarm.JoinRequest
	if err := c.json(&r); err != nil {
		return err
	}
	return a.Swarm.Join(c.Context(), r)
}

func (a *api) leaveSwarm(c *call) error {
	return a.Swarm.Leave(c.Context(), c.flag("force"))
}

func (a *api) unlockSwarm(c *call) error {
	var r swarm.UnlockRequest
	if err := c.json(&r); err != nil {
		return err
	}
	return a.Swarm.Unlock(c.Context(), r)
}

func (a *api) unlockKey(c *call) error {
	key, err := a.Control.UnlockKey(c.Context())
	if err != nil {
		return err
	}
	return c.reply(http.StatusOK, swarm.UnlockKeyResponse{UnlockKey: key})
}

func (a *api) inspectSwarm(c *call) error {
	s, err := a.Control.Swarm(c.Context())
	if err != nil {
		return err
	}
	return c.reply(http.StatusOK, s)
}

func (a *api) updateSwarm(c *call) error {
	var spec swarm.Spec
	if err := c.json(&spec); err != nil {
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
		if *flag, err = c.strictFlag(name); err != nil {
			return err
		}
	}

	return a.Control.UpdateSwarm(c.Context(), version, spec, rotate)
}
