package httpapi

import (
	"net/http"

	"github.com/moby/moby/api/types/network"
)

func (a *api) networkRoutes() []route {
	with := requireBackend(a.Networks != nil, "networks")
	// For a network of the swarm, the backend reaches the leader by itself.
	return []route{
		get("/networks", with(a.listNetworks)).previewable(),
		post("/networks/create", with(a.createNetwork)).onThisNode().previewable(),
		post("/networks/prune", with(a.pruneNetworks)).onThisNode().previewable().noTimeout(),
		get("/networks/{id}", with(a.inspectNetwork)).previewable(),
		post("/networks/{id}/connect", with(a.connectNetwork)).onThisNode(),
		post("/networks/{id}/disconnect", with(a.disconnectNetwork)).onThisNode(),
		del("/networks/{id}", with(serveActionFor(a.Networks, Networks.RemoveNetwork))).
			onThisNode().previewable().noContent(),
	}
}

func (a *api) listNetworks(c *call) error {
	filters, err := c.filters()
	if err != nil {
		return err
	}

	networks, err := a.Networks.Networks(c.Context(), filters)
	if err != nil {
		return err
	}
	if !c.versionAtLeast(28) { // older versions listed the full inspect data
		return c.writeJSONList(elements(networks))
	}

	out := make([]network.Summary, len(networks))
	for i, n := range networks {
		out[i] = network.Summary{Network: n.Network}
	}

	return c.writeJSON(http.StatusOK, out)
}

func (a *api) inspectNetwork(c *call) error {
	verbose, err := c.queryStrictBool("verbose")
	if err != nil {
		return err
	}

	n, err := a.Networks.Network(c.Context(), c.pathParam, c.query.Get("scope"), verbose)
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusOK, n)
}

func (a *api) createNetwork(c *call) error {
	var r network.CreateRequest
	if err := c.readJSON(&r); err != nil {
		return err
	}

	if !c.versionAtLeast(48) { // EnableIPv4 was added in API 1.48
		r.EnableIPv4 = nil
	}

	created, err := a.Networks.CreateNetwork(c.Context(), r)
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusCreated, created)
}

func (a *api) pruneNetworks(c *call) error {
	filters, err := c.filters()
	if err != nil {
		return err
	}

	r, err := a.Networks.PruneNetworks(c.Context(), filters)
	if err != nil {
		return err
	}

	r.NetworksDeleted = nonNil(r.NetworksDeleted)
	return c.writeJSON(http.StatusOK, r)
}

func (a *api) connectNetwork(c *call) error {
	var r network.ConnectRequest
	if err := c.readJSON(&r); err != nil {
		return err
	}
	if r.Container == "" {
		return invalidArgument("invalid container: no name or ID given")
	}
	return a.Networks.Connect(c.Context(), c.pathParam, r.Container, r.EndpointConfig)
}

func (a *api) disconnectNetwork(c *call) error {
	var r network.DisconnectRequest
	if err := c.readJSON(&r); err != nil {
		return err
	}
	if r.Container == "" {
		return invalidArgument("invalid container: no name or ID given")
	}
	return a.Networks.Disconnect(c.Context(), c.pathParam, r.Container, r.Force)
}
