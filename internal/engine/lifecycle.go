package engine

import (
	"context"

	"github.com/moby/moby/api/types/container"
)

// Lifecycle holds the container operations beyond start, stop and remove. The engine applies restart policies itself,
// with Docker's backoff. During the backoff a container is in the "restarting" state, which the API also reports as
// running.
type Lifecycle interface {
	// Restart stops a container, if it is running, and starts it again.
	Restart(ctx context.Context, name string, o StopOptions) error
	// Pause freezes a container's processes. It returns Conflict if the container is stopped or already paused.
	Pause(ctx context.Context, name string) error
	// Unpause resumes a container. It returns Conflict if the container is not paused.
	Unpause(ctx context.Context, name string) error
	// Rename changes a container's name. It returns Conflict if the name is taken.
	Rename(ctx context.Context, name, to string) error
	// Unlink removes a legacy link, given as CONTAINER/ALIAS.
	Unlink(ctx context.Context, link string) error
	// Top lists a running container's processes like `ps` on the host. args defaults to "-ef".
	Top(ctx context.Context, name string, args []string) (*container.TopResponse, error)
	// Stats returns one sample, leaving the fields of the previous sample empty. For a stopped container it sets only
	// the ID and name.
	Stats(ctx context.Context, name string) (*container.StatsResponse, error)
	// Update changes resource limits and the restart policy, even of a running container. It ignores zero fields.
	Update(ctx context.Context, name string, u container.UpdateConfig) (warnings []string, err error)
	// Prune removes stopped containers. It accepts the filters label, label! and until.
	Prune(ctx context.Context, filters map[string][]string) (container.PruneReport, error)
	// Size returns the size in bytes of a container's writable layer and of its whole root file system.
	Size(ctx context.Context, name string) (rw, rootFS int64, err error)
}

// MoveOptions says what [Engine.MoveFiles] moves besides the files.
type MoveOptions struct {
	// WithLog makes the receiver continue the giver's log, if both have the same log driver.
	WithLog bool
}
