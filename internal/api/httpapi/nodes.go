package httpapi

import (
	"net/http"

	"github.com/moby/moby/api/types/swarm"
)

func (a *api) nodeRoutes() []route {
	return []route{
		get("/nodes", a.withControl(a.listNodes)).previewable(),
		get("/nodes/{id}", a.withControl(a.inspectNode)).previewable(),
		del("/nodes/{id}", a.withControl(a.removeNode)).onLeader().previewable(),
		post("/nodes/{id}/update", a.withControl(a.updateNode)).onLeader().previewable(),
	}
}

func (a *api) listNodes(c *call) error {
	filters, err := c.filters()
	if err != nil {
		return err
	}

	nodes, err := a.Control.Nodes(c.Context(), filters)
	if err != nil {
		return err
	}

	return c.writeJSONList(elements(nodes))
}

func (a *api) inspectNode(c *call) error {
	n, err := a.Control.Node(c.Context(), c.pathParam)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, n)
}

func (a *api) removeNode(c *call) error {
	return a.Control.RemoveNode(c.Context(), c.pathParam, c.queryBool("force"))
}

func (a *api) updateNode(c *call) error {
	var spec swarm.NodeSpec
	if err := c.readJSON(&spec); err != nil {
		return err
	}

	version, err := c.objectVersion("node")
	if err != nil {
		return err
	}

	return a.Control.UpdateNode(c.Context(), c.pathParam, version, spec)
}
