package containerd

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/images"
	"shoal.dev/shoal/internal/engine/dockerfile"
	"shoal.dev/shoal/internal/engine/ledger"
)

// Commit implements engine.Committer.
func (e *Engine) Commit(ctx context.Context, name string, o engine.CommitOptions) (string, error) {
	ctx = e.withNamespace(ctx)
	c, err := e.ledger.Find(name)
	if err != nil {
		return "", err
	}

	cfg, err := committedConfig(c, o)
	if err != nil {
		return "", err
	}

	if o.Pause && c.State.Status == container.StateRunning {
		if err := e.Pause(ctx, c.ID); err == nil {
			defer func() {
				err := e.Unpause(context.WithoutCancel(ctx), c.ID)
				if err != nil && !errdefs.IsConflict(err) && !errdefs.IsNotFound(err) {
					e.cfg.Log.Warn("cannot unpause a container after its commit", "container", c.ID, "error", err)
				}
			}()
		} else if !errdefs.IsConflict(err) { // a conflict means it has exited or is already paused
			return "", err
		}
	}

	c, unlock, err := e.ledger.Lock(ctx, c.ID)
	if err != nil {
		return "", err
	}

	if c.Running() {
		unlock() // its files stay in place, so a stop need not wait for the commit
	} else {
		defer unlock()
	}

	parent, err := e.images.FindByContainer(ctx, c)
	if err != nil {
		return "", err
	}

	ctx, release, err := e.client.WithLease(ctx) // protects the new blobs from garbage collection
	if err != nil {
		return "", err
	}
	defer func() {
		if err := release(context.WithoutCancel(ctx)); err != nil {
			e.cfg.Log.Warn("cannot release a lease", "container", c.ID, "error", err)
		}
	}()

	id, err := e.commitImage(ctx, c, parent, cfg, o)
	if err != nil {
		return "", fmt.Errorf("commit container %s: %w", c.ID, err)
	}

	e.ledger.ReportCommit(c, id, o)
	return id, nil
}

// committedConfig returns the container defaults for an image committed from c.
func committedConfig(c *ledger.Container, o engine.CommitOptions) (*container.Config, error) {
	from := o.Config
	if from == nil {
		from = c.Config
	}

	cfg, err := dockerfile.Apply(from, o.Changes)
	if err != nil {
		return nil, err
	}

	return ledger.MergeConfig(cfg, c.Config)
}

// commitImage stores c's changes on top of parent and returns the ID of the new image.
func (e *Engine) commitImage(
	ctx context.Context,
	c *ledger.Container,
	parent *images.Image,
	cfg *container.Config,
	o engine.CommitOptions,
) (string, error) {
	layers, err := e.containerLayers(ctx, c)
	if err != nil {
		return "", err
	}

	changed, err := layers.Changes(ctx)
	if err != nil {
		return "", err
	}

	change := images.Change{Config: cfg, CreatedBy: strings.Join(c.Config.Cmd, " ")}
	if len(changed) > 0 {
		change.WriteLayer = func(w io.Writer) error { return layers.Archive(ctx, w, changed) }
	}

	return e.images.Commit(ctx, parent, change, o)
}
