package httpapi

import (
	"strings"

	"shoal.dev/shoal/internal/engine"
)

func (a *api) attachRoutes() []route {
	with := a.withContainers
	return []route{
		post("/containers/{name*}/attach", with(a.attachContainer)).onThisNode().noTimeout(),
		get("/containers/{name*}/attach/ws", with(a.attachWebSocket)).noTimeout(),
		post("/containers/{name*}/resize", with(a.resizeContainer)).onThisNode(),
	}
}

// withContainers wraps a handler that needs the Containers backend, and strips the leading slash from the container
// name.
func (a *api) withContainers(h handlerFunc) handlerFunc {
	return requireBackend(a.Containers != nil, "containers")(func(c *call) error {
		c.pathParam = strings.TrimPrefix(c.pathParam, "/")
		return h(c)
	})
}

func (a *api) attachContainer(c *call) error {
	o := engine.AttachOptions{
		Stdin:      c.queryBool("stdin"),
		Stdout:     c.queryBool("stdout"),
		Stderr:     c.queryBool("stderr"),
		Logs:       c.queryBool("logs"),
		Stream:     c.queryBool("stream"),
		DetachKeys: c.query.Get("detachKeys"),
	}
	info, err := a.Containers.Inspect(c.Context(), c.pathParam)
	if err != nil {
		return err
	}

	var h *hijackedConn
	o.Open = func() (engine.Streams, error) {
		var err error
		h, err = c.hijack(info.Config == nil || !info.Config.Tty)
		if err != nil {
			return engine.Streams{}, err
		}

		return h.streams(), nil
	}
	err = a.Containers.Attach(c.Context(), c.pathParam, o)
	if h == nil {
		return err
	}

	if err != nil && c.Context().Err() == nil {
		a.Log.Error("attaching failed", "container", c.pathParam, "error", err)
		h.writeError(err.Error())
	}

	h.close()
	return nil
}

func (a *api) resizeContainer(c *call) error {
	height, width, err := c.terminalSize()
	if err != nil {
		return err
	}
	return a.Containers.Resize(c.Context(), c.pathParam, height, width)
}
