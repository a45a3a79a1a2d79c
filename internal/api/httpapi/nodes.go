package httpapi

import "github.com/moby/moby/api/types/swarm"

func (a *api) nodeRoutes() []route {
	return []route{
		get("/nodes", a.withControl(serveList(a.Control, Control.Nodes))).previewable(),
		get("/nodes/{id}", a.withControl(serveResultFor(a.Control, Control.Node))).previewable(),
		del("/nodes/{id}", a.withControl(a.removeNode)).onLeader().previewable(),
		post("/nodes/{id}/update", a.withControl(a.updateNode)).onLeader().previewable(),
	}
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
