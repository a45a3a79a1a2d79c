package node

import (
	"context"
	"io"
	"sync"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/agent"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/tunnel"
)

// A user's session in a task keeps the task's stack awake, and wakes it first. Health checks and hooks do not
// pass here.

// findSessionTask returns the agent, and the labels of the task's container in which a session counts. The container
// of `debug` stands for the task whose processes it shares. The agent is nil if there is nothing to keep awake.
func (g taskGuard) findSessionTask(ctx context.Context, name string) (*agent.Agent, map[string]string) {
	m := g.member()
	if m == nil || m.agent.Load() == nil {
		return nil, nil
	}

	c, err := g.Inspect(ctx, name)
	if err == nil && c.HostConfig != nil && c.HostConfig.PidMode.IsContainer() && c.Config.Labels[labelTaskID] == "" {
		c, err = g.Inspect(ctx, c.HostConfig.PidMode.Container())
	}
	if err != nil {
		return nil, nil // the caller's own call reports what is wrong with the container
	}
	return m.agent.Load(), c.Config.Labels
}

// openSession returns the function that ends a session in the container.
func (g taskGuard) openSession(ctx context.Context, name string) (end func(), err error) {
	a, labels := g.findSessionTask(ctx, name)
	if a == nil {
		return func() {}, nil
	}
	return a.OpenSession(ctx, labels)
}

func (g taskGuard) CreateExec(ctx context.Context, name string, r container.ExecCreateRequest) (string, error) {
	end, err := g.openSession(ctx, name)
	if err != nil {
		return "", err
	}
	defer end()

	return g.Engine.CreateExec(ctx, name, r)
}

func (g taskGuard) StartExec(ctx context.Context, id string, o engine.ExecStart) error {
	exec, err := g.InspectExec(ctx, id)
	if err != nil {
		return g.Engine.StartExec(ctx, id, o) // which has Docker's error for that
	}

	end, err := g.openSession(ctx, exec.ContainerID)
	if err != nil {
		return err
	}
	defer end()

	if err := g.Engine.StartExec(ctx, id, o); err != nil || !o.Detach {
		return err
	}
	if a, labels := g.findSessionTask(ctx, exec.ContainerID); a != nil {
		a.FollowExec(labels, id)
	}
	return nil
}

func (g taskGuard) Attach(ctx context.Context, name string, o engine.AttachOptions) error {
	end, err := g.openSession(ctx, name)
	if err != nil {
		return err
	}
	defer end()

	return g.Engine.Attach(ctx, name, o)
}

// withFiles calls use with the container that has the files of the named one, in a session; see
// [agent.Agent.OpenFiles].
func (g taskGuard) withFiles(ctx context.Context, name string, isWrite bool, use func(name string) error) error {
	a, c := g.findTaskContainer(ctx, name)
	if a == nil {
		return use(name)
	}

	holder, end, err := a.OpenFiles(ctx, c, isWrite)
	if err != nil {
		return err
	}
	defer end()

	if holder == c.ID || "/"+holder == c.Name {
		holder = name // errors quote the name that the user has given
	}
	return use(holder)
}

// findTaskContainer returns the agent and the named container, or nil if that is no task's or the node has no agent.
func (g taskGuard) findTaskContainer(ctx context.Context, name string) (*agent.Agent, *container.InspectResponse) {
	m := g.member()
	if m == nil {
		return nil, nil
	}

	c, err := g.Inspect(ctx, name)
	if err != nil || c.Config.Labels[labelTaskID] == "" {
		return nil, nil // the caller's own call reports what is wrong with the container
	}
	return m.agent.Load(), c
}

func (g taskGuard) StatFile(ctx context.Context, name, path string) (stat container.PathStat, err error) {
	err = g.withFiles(ctx, name, false, func(name string) (err error) {
		stat, err = g.Engine.StatFile(ctx, name, path)
		return err
	})
	return stat, err
}

func (g taskGuard) ReadFiles(
	ctx context.Context,
	name, path string,
	open func(container.PathStat) (io.Writer, error),
) error {
	return g.withFiles(ctx, name, false, func(name string) error { return g.Engine.ReadFiles(ctx, name, path, open) })
}

func (g taskGuard) WriteFiles(ctx context.Context, name, path string, archive io.Reader, o engine.WriteOptions) error {
	return g.withFiles(ctx, name, true, func(name string) error {
		return g.Engine.WriteFiles(ctx, name, path, archive, o)
	})
}

func (g taskGuard) Export(ctx context.Context, name string, w io.Writer) error {
	return g.withFiles(ctx, name, false, func(name string) error { return g.Engine.Export(ctx, name, w) })
}

func (g taskGuard) Changes(ctx context.Context, name string) (changes []container.FilesystemChange, err error) {
	err = g.withFiles(ctx, name, false, func(name string) (err error) {
		changes, err = g.Engine.Changes(ctx, name)
		return err
	})
	return changes, err
}

func (g taskGuard) Commit(ctx context.Context, name string, o engine.CommitOptions) (id string, err error) {
	err = g.withFiles(ctx, name, false, func(name string) (err error) {
		id, err = g.Engine.Commit(ctx, name, o)
		return err
	})
	return id, err
}

// Logs reads the log of a sleeping replica from its stopped container. It opens no session, because a viewer may read
// logs but must not wake a stack.
func (g taskGuard) Logs(ctx context.Context, name string, o engine.LogOptions, each func(engine.LogLine) error) error {
	if a, c := g.findTaskContainer(ctx, name); a != nil {
		// A replica that has moved here, or whose stopped container was removed by force, has only its own log.
		if holder, err := g.Inspect(ctx, a.FindLog(c)); err == nil {
			name = holder.ID
		}
	}
	return g.Engine.Logs(ctx, name, o, each)
}

// sessionConn is a forwarded connection, which counts as a session until it is closed.
type sessionConn struct {
	tunnel.Conn
	end func()
}

func (c sessionConn) Close() error {
	c.end()
	return c.Conn.Close()
}

// DialContainer connects to a port inside a container of this node.
func (b oneOffBackend) DialContainer(ctx context.Context, id string, port uint16) (tunnel.Conn, error) {
	end, err := b.node.guardTasks(b.node.engine).openSession(ctx, id)
	if err != nil {
		return nil, err
	}

	conn, err := b.connectToPort(ctx, id, port)
	if err != nil {
		end()
		return nil, err
	}
	return sessionConn{conn, sync.OnceFunc(end)}, nil
}
