package node

import (
	"context"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

// taskGuard is the engine as the API's clients see it: they cannot start the container of a task that is waiting,
// perhaps for its predecessor to leave a volume.
type taskGuard struct{ Engine }

func (g taskGuard) Start(ctx context.Context, name string) error {
	if err := g.checkNotWaiting(ctx, name); err != nil {
		return err
	}

	return g.Engine.Start(ctx, name)
}

func (g taskGuard) Restart(ctx context.Context, name string, o engine.StopOptions) error {
	if err := g.checkNotWaiting(ctx, name); err != nil {
		return err
	}

	return g.Engine.Restart(ctx, name, o)
}

func (g taskGuard) checkNotWaiting(ctx context.Context, name string) error {
	c, err := g.Inspect(ctx, name)
	if err != nil {
		return err
	}

	// The label alone proves nothing: an image committed from a task passes it on.
	task := c.Config.Labels[labelTaskID]
	if task == "" || !strings.HasSuffix(c.Name, "."+task) || c.State.Status != container.StateCreated {
		return nil
	}

	return errdefs.ErrConflict.WithMessage("container " + name + " belongs to a task that the swarm has not started: " +
		`"shoal inspect ` + task + `" on a manager shows its state`)
}
