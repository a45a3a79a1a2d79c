package httpapi

import (
	"net/http"

	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/transition"
)

func (a *api) serviceRoutes() []route {
	return []route{
		get("/services", a.withControl(a.listServices)).previewable(),
		post("/services/create", a.withControl(a.createService)).onLeader().previewable(),
		get("/services/{id}", a.withControl(a.inspectService)).previewable(),
		del("/services/{id}", a.withControl(a.removeService)).onLeader().previewable(),
		post("/services/{id}/update", a.withControl(a.updateService)).onLeader().previewable(),
		get("/services/{id}/logs", a.withTaskLogs(a.serviceLogs)).noTimeout(),
		get(shoalapi.PathServiceSteps, a.withControl(serveResultFor(a.Control, Control.ServiceSteps))).previewable().
			describe("getServiceHooks",
				"Returns a service's latest `pre_start` hooks with their tasks and results. Also says whether the "+
					"service is waiting for hooks, and of which dependencies").
			returns(shoalapi.Steps{}),
		post(shoalapi.PathServicePromote, a.withControl(serveActionFor(a.Control, Control.PromoteService))).
			onLeader().previewable().
			describe("promoteCanaries", "Promotes the canaries, so that the update continues"),
	}
}

func (a *api) listServices(c *call) error {
	filters, err := c.filters()
	if err != nil {
		return err
	}

	var status bool
	if c.versionAtLeast(41) {
		status, err = c.queryStrictBool("status")
		if err != nil {
			return err
		}
	}

	services, err := a.Control.Services(c.Context(), filters, status)
	if err != nil {
		return err
	}

	return c.writeJSONList(elements(services))
}

func (a *api) inspectService(c *call) error {
	defaults, err := c.queryStrictBool("insertDefaults")
	if err != nil {
		return err
	}

	s, err := a.Control.Service(c.Context(), c.pathParam, defaults)
	if err != nil {
		return err
	}

	out, err := a.extendService(c.Context(), s)
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusOK, out)
}

// shouldPinImage reports whether the manager must resolve the image's digest. Since API 1.30 the client does.
func (c *call) shouldPinImage() bool { return !c.versionAtLeast(30) }

// causeOfReturn returns the cause of a request whose spec is an earlier one, or else [transition.Forward].
func (c *call) causeOfReturn() transition.Cause {
	if c.Header.Get(shoalapi.HeaderRollback) == "true" {
		return transition.StackRollback
	}
	return transition.Forward
}

func (a *api) createService(c *call) error {
	var spec swarm.ServiceSpec
	if err := c.readJSON(&spec); err != nil {
		return err
	}

	r, err := a.serviceWriter().CreateService(c.Context(), spec, UpdateOptions{
		EncodedAuth:   c.Header.Get(registry.AuthHeader),
		QueryRegistry: c.shouldPinImage(),
		Back:          c.causeOfReturn(),
	})
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusCreated, r)
}

func (a *api) updateService(c *call) error {
	var spec swarm.ServiceSpec
	if err := c.readJSON(&spec); err != nil {
		return err
	}

	version, err := c.objectVersion("service")
	if err != nil {
		return err
	}

	o := UpdateOptions{
		EncodedAuth:      c.Header.Get(registry.AuthHeader),
		RegistryAuthFrom: swarm.RegistryAuthSource(c.query.Get("registryAuthFrom")),
		Rollback:         c.query.Get("rollback"),
		QueryRegistry:    c.shouldPinImage(),
		IfChanged:        c.Header.Get(shoalapi.HeaderIfChanged) == "true",
		IsScaling:        c.query.Get("scaling") == "true",
		Back:             c.causeOfReturn(),
	}
	switch o.Rollback {
	case "", "none", "previous":
	default:
		return invalidArgument("unrecognized rollback option %s", o.Rollback)
	}

	switch o.RegistryAuthFrom {
	case "", swarm.RegistryAuthFromSpec, swarm.RegistryAuthFromPreviousSpec:
	default:
		return invalidArgument("unsupported registryAuthFrom value: %s", o.RegistryAuthFrom)
	}

	r, err := a.serviceWriter().UpdateService(c.Context(), c.pathParam, version, spec, o)
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusOK, r)
}

func (a *api) removeService(c *call) error {
	if a.Stacks != nil && c.Header.Get(shoalapi.HeaderPlanned) == "true" {
		return a.Stacks.RemoveServiceAsPlanned(c.Context(), c.pathParam)
	}
	return a.serviceWriter().RemoveService(c.Context(), c.pathParam)
}
