package ledger

import (
	"context"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
)

// findByHostnameLocked returns the only running task whose host name is name and looks like a short ID, or nil.
// Programs that use the Engine API take their host name for their container's ID, but a replica's name outlasts that.
func (l *Ledger) findByHostnameLocked(name string) (found *entry) {
	const shortIDLength = 12
	if len(name) != shortIDLength || strings.Trim(name, "0123456789abcdef") != "" {
		return nil
	}

	for _, e := range l.byID {
		c := e.record
		if !c.Running() || c.Config.Hostname != name || !IsTask(c.Config) || c.HostConfig.NetworkMode.IsContainer() {
			continue
		}
		if found != nil {
			return nil
		}
		found = e
	}
	return found
}

// LayerHooks holds the engine-specific operations needed to move a container's files.
type LayerHooks struct {
	// MovedTo returns the ID, or a unique prefix of it, of the container to which c has given its files, or "".
	MovedTo func(c *Container) (string, error)
	// Move moves the files. It must change the result of MovedTo for both containers in the same atomic step.
	Move func(from, to *Container) error
}

// MoveFiles implements [engine.Engine.MoveFiles] using the engine's hooks.
func (l *Ledger) MoveFiles(ctx context.Context, from, to string, hooks LayerHooks) error {
	target, unlockTarget, err := l.Lock(ctx, to)
	if err != nil {
		return err
	}
	defer unlockTarget()

	source, err := l.findFiles(from, hooks)
	if err != nil || source.ID == target.ID {
		return err
	}

	source, unlockSource, err := l.Lock(ctx, source.ID)
	if err != nil {
		return err
	}
	defer unlockSource()

	movedTo, err := hooks.MovedTo(target)
	if err != nil {
		return err
	}

	hasOwnFiles := target.State.Status != container.StateCreated && movedTo == ""
	switch {
	case source.Active():
		return Errorf(errdefs.ErrConflict, "container %.12s is still running", source.ID)
	case target.Active(), hasOwnFiles:
		return Errorf(errdefs.ErrConflict, "container %.12s has already been started", target.ID)
	case source.ImageID != target.ImageID:
		return Errorf(errdefs.ErrConflict, "containers %.12s and %.12s have different images", source.ID, target.ID)
	}

	return hooks.Move(source, target)
}

// findFiles returns the container that has the files of the named one now.
func (l *Ledger) findFiles(name string, hooks LayerHooks) (*Container, error) {
	seen := map[string]bool{}
	for !seen[name] {
		seen[name] = true

		c, err := l.Find(name)
		if err != nil {
			return nil, err
		}

		name, err = hooks.MovedTo(c)
		if err != nil || name == "" {
			return c, err
		}
	}
	return nil, Errorf(errdefs.ErrNotFound, "no container has the files of container %.12s", name)
}
