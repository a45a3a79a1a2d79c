package httpapi

import (
	"errors"
	"net/http"
	"strconv"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

func (a *api) execRoutes() []route {
	with := a.withContainers
	return []route{
		post("/containers/{name*}/exec", with(a.createExec)).onThisNode(),
		post("/exec/{id}/start", with(a.startExec)).onThisNode().noTimeout(),
		post("/exec/{id}/resize", with(a.resizeExec)).onThisNode(),
		get("/exec/{id}/json", with(serveResultFor(a.Containers, Containers.InspectExec))),
	}
}

func (a *api) createExec(c *call) error {
	var body struct {
		container.ExecCreateRequest
		Cmd command
	}
	if err := c.readJSON(&body); err != nil {
		return err
	}

	r := body.ExecCreateRequest
	r.Cmd = body.Cmd
	if len(r.Cmd) == 0 {
		return invalidArgument("No exec command specified")
	}

	if !c.versionAtLeast(42) || !r.Tty {
		r.ConsoleSize = nil
	}

	id, err := a.Containers.CreateExec(c.Context(), c.pathParam, r)
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusCreated, container.ExecCreateResponse{ID: id})
}

func (a *api) startExec(c *call) error {
	var r container.ExecStartRequest
	if err := c.readJSON(&r); err != nil {
		return err
	}

	if !c.versionAtLeast(42) || !r.Tty {
		r.ConsoleSize = nil
	}

	var h *hijackedConn
	o := engine.ExecStart{
		Detach:      r.Detach,
		ConsoleSize: r.ConsoleSize,
		Open: func() (engine.Streams, error) {
			var err error
			h, err = c.hijack(!r.Tty)
			if err != nil {
				return engine.Streams{}, err
			}

			return h.streams(), nil
		},
	}
	err := a.Containers.StartExec(c.Context(), c.pathParam, o)
	if errors.Is(err, engine.ErrExecStarted) && !r.Detach {
		// Docker reports this in the stream. Compose relies on it: it starts an exec to which it has attached.
		if _, err := o.Open(); err != nil {
			return err
		}
	}
	if h == nil {
		return err
	}

	if err != nil && c.Context().Err() == nil {
		h.writeError(err.Error())
	}

	h.close()
	return nil
}

func (a *api) resizeExec(c *call) error {
	height, width, err := c.terminalSize()
	if err != nil {
		return err
	}
	return a.Containers.ResizeExec(c.Context(), c.pathParam, height, width)
}

// terminalSize parses the h and w parameters, in characters.
func (c *call) terminalSize() (height, width uint, err error) {
	for name, dst := range map[string]*uint{"h": &height, "w": &width} {
		n, err := strconv.ParseUint(c.query.Get(name), 10, 16)
		if err != nil {
			dimension := map[string]string{"h": "height", "w": "width"}[name]
			return 0, 0, invalidArgument("invalid resize %s %q: %v", dimension, c.query.Get(name), err)
		}
		*dst = uint(n)
	}
	return height, width, nil
}
