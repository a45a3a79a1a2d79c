package httpapi

import (
	"context"
	"io"
	"net/http"
	"strconv"

	"github.com/moby/moby/api/types"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/tunnel"
)

// OneOff runs one-off commands, and reaches the ports of containers. Errors are as for [Control].
type OneOff interface {
	StartCommand(ctx context.Context, service string, command shoalapi.Command) (task string, err error)
	StopCommand(ctx context.Context, task string) error
	// KeepCommand returns NotFound unless the task is on this node.
	KeepCommand(task string, attached bool) error
	// AllowForward checks and records that the caller reaches a port of a task.
	AllowForward(ctx context.Context, task string, port uint16) error
	// AllowDebug checks and records that the caller runs an image beside a task.
	AllowDebug(ctx context.Context, task, image string) error
	// DialContainer connects to a port inside a container of this node. It returns [tunnel.ErrGone] if that does not
	// run.
	DialContainer(ctx context.Context, container string, port uint16) (tunnel.Conn, error)
}

func (a *api) oneOffRoutes() []route {
	with := requireBackend(a.OneOff != nil, "one-off commands")
	return []route{
		post(shoalapi.PathServiceCommands, with(a.startCommand)).onLeader().
			describe("startCommand",
				"Creates the task of a [one-off command](../guides/migrations.md#run-a-one-off-command). Attach to "+
					"its container when the task is ready").
			takes(shoalapi.Command{}).returns(shoalapi.CommandStarted{}),
		del(shoalapi.PathCommand, with(serveActionFor(a.OneOff, OneOff.StopCommand))).onLeader().
			describe("stopCommand", "Stops a task's one-off command"),
		post(shoalapi.PathCommandKeep, with(a.keepCommand)).onThisNode().
			describe("keepCommand", "Keeps a task's one-off command for another 30 s. Send this to the task's node").
			query(boolParam("attached", "Lets the command start")).
			worksOnAnyNode(),
		post(shoalapi.PathTaskForward, with(a.allowForward)).onLeader().
			describe("authorizeTunnel", "Authorizes and audits a tunnel that a manager relays").
			query(intParam("port", "The task's port").required()).
			internal(),
		post(shoalapi.PathTaskDebug, with(a.allowDebug)).onLeader().
			describe("authorizeDebug", "Authorizes and audits a `debug` container").
			query(textParam("image", "The container's image").required()).
			internal(),
		post(shoalapi.PathContainerTunnel, with(a.withContainers(a.serveTunnel))).onThisNode().noTimeout().
			describe("openTunnel", "Turns the connection into a tunnel to a container, for `port-forward`").
			query(intParam("port", "The container's port").required()).
			returnsMedia(types.MediaTypeRawStream).worksOnAnyNode().internal(),
	}
}

func (a *api) startCommand(c *call) error {
	var command shoalapi.Command
	if err := c.readJSON(&command); err != nil {
		return err
	}

	task, err := a.OneOff.StartCommand(c.Context(), c.pathParam, command)
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusOK, shoalapi.CommandStarted{Task: task})
}

func (a *api) keepCommand(c *call) error {
	return a.OneOff.KeepCommand(c.pathParam, c.queryBool("attached"))
}

func (a *api) allowForward(c *call) error {
	port, err := c.queryPort()
	if err != nil {
		return err
	}
	return a.OneOff.AllowForward(c.Context(), c.pathParam, port)
}

func (a *api) allowDebug(c *call) error {
	ref, err := normalizeImageRef(c.query.Get("image"), "")
	if err != nil {
		return err
	}
	return a.OneOff.AllowDebug(c.Context(), c.pathParam, ref)
}

func (a *api) serveTunnel(c *call) error {
	port, err := c.queryPort()
	if err != nil {
		return err
	}

	info, err := a.Containers.Inspect(c.Context(), c.pathParam)
	if err != nil {
		return err
	}

	h, err := c.hijack(false)
	if err != nil {
		return err
	}

	conn := struct {
		io.Reader
		io.WriteCloser
	}{h.in, h.conn}
	tunnel.Serve(c.Context(), conn, func(ctx context.Context) (tunnel.Conn, error) {
		return a.OneOff.DialContainer(ctx, info.ID, port)
	})
	return nil
}

func (c *call) queryPort() (uint16, error) {
	port, err := strconv.ParseUint(c.query.Get("port"), 10, 16)
	if err != nil || port == 0 {
		return 0, invalidArgument("invalid port %q: it must be a number from 1 to 65535", c.query.Get("port"))
	}
	return uint16(port), nil
}
