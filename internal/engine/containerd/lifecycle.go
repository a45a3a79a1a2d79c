package containerd

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal.dev/shoal/internal/engine/containerd/crun"
	"shoal.dev/shoal/internal/engine/ledger"
)

// Pause implements engine.Lifecycle.
func (e *Engine) Pause(ctx context.Context, name string) error {
	return e.changePauseState(ctx, name, "pause", ledger.MarkPaused, e.tasks.Pause)
}

// Unpause implements engine.Lifecycle.
func (e *Engine) Unpause(ctx context.Context, name string) error {
	return e.changePauseState(ctx, name, "unpause", ledger.MarkUnpaused, e.tasks.Resume)
}

// changePauseState pauses or unpauses a container. transition computes the new record; apply changes the task.
func (e *Engine) changePauseState(
	ctx context.Context,
	name, verb string,
	transition func(*ledger.Container) (*ledger.Container, error),
	apply func(context.Context, string) error,
) error {
	c, unlock, err := e.ledger.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()

	updated, err := transition(c)
	if err != nil {
		return err
	}

	ctx = e.withNamespace(ctx)
	if err := apply(ctx, c.ID); err != nil {
		return e.conflictIfExited(c, fmt.Errorf("cannot %s container %s: %w", verb, c.ID, err))
	}

	if err := e.saveRecord(ctx, updated, nil); err != nil {
		e.cfg.Log.Warn("cannot record that a container was paused or unpaused", "container", c.ID, "error", err)
	}

	e.ledger.Put(updated, ledger.Action{Name: verb})
	e.watchHealth(updated)
	return nil
}

// Rename implements engine.Lifecycle.
func (e *Engine) Rename(ctx context.Context, name, newName string) error {
	c, unlock, err := e.ledger.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()

	err = e.ledger.Rename(c, newName, func(updated *ledger.Container) error {
		return e.saveRecord(e.withNamespace(ctx), updated, nil)
	})
	if err != nil || !c.Running() || !c.UsesSandbox() {
		return err
	}

	updated, err := e.ledger.Find(c.ID)
	if err != nil {
		return err
	}

	_, err = e.attachNetwork(ctx, updated) // updates its DNS name
	return err
}

// Unlink implements engine.Lifecycle.
func (e *Engine) Unlink(ctx context.Context, link string) error {
	return e.ledger.Unlink(ctx, link, func(updated *ledger.Container) error {
		if err := e.saveRecord(e.withNamespace(ctx), updated, nil); err != nil || !updated.Running() {
			return err
		}
		return e.writeEtcFiles(updated)
	})
}

// Update implements engine.Lifecycle.
func (e *Engine) Update(ctx context.Context, name string, u container.UpdateConfig) ([]string, error) {
	c, unlock, err := e.ledger.Lock(ctx, name)
	if err != nil {
		return nil, err
	}
	defer unlock()

	updated, err := ledger.ApplyUpdate(c, u)
	if err != nil {
		return nil, err
	}

	warnings, err := e.host.FitResources(&updated.HostConfig.Resources, true)
	if err != nil {
		return nil, err
	}

	ctx = e.withNamespace(ctx)
	if c.Running() {
		want, err := e.host.Resources(updated.HostConfig)
		if err != nil {
			return nil, err
		}

		err = e.updateTask(ctx, c, want)
		if err != nil && !e.hasExited(c) { // an exited container gets the limits at its next start
			return nil, ledger.Errorf(errdefs.ErrInternal, "Cannot update container %s: %s", c.ID, err)
		}
	}

	if err := e.saveRecord(ctx, updated, nil); err != nil {
		return nil, err
	}

	e.ledger.Put(updated, ledger.Action{Name: "update"})
	return append(warnings, e.portWarnings(updated.HostConfig)...), nil
}

// updateTask changes the limits of a running container.
func (e *Engine) updateTask(ctx context.Context, c *ledger.Container, want *specs.LinuxResources) error {
	want.Devices = nil // leave device access unchanged
	err := e.tasks.Update(ctx, c.ID, want)
	if err == nil && c.State.Runtime == crun.Name && e.cfg.SystemdCgroup {
		return crun.UpdateUnit(ctx, unitPrefix+"-"+c.ID+".scope", want)
	}
	return err
}

// Prune implements engine.Lifecycle.
func (e *Engine) Prune(ctx context.Context, filters map[string][]string) (container.PruneReport, error) {
	r := container.PruneReport{ContainersDeleted: []string{}}
	list, err := e.ledger.PrunableContainers(filters, time.Now())
	if err != nil {
		return r, err
	}

	for _, c := range list {
		rw, _, err := e.Size(ctx, c.ID)
		if err == nil {
			err = e.Remove(ctx, c.ID, false)
		}

		switch {
		case err == nil:
			r.ContainersDeleted = append(r.ContainersDeleted, c.ID)
			r.SpaceReclaimed += uint64(rw)
		case ctx.Err() != nil:
			return r, context.Cause(ctx)
		case !errdefs.IsNotFound(err) && !errdefs.IsConflict(err): // otherwise it was removed or started meanwhile
			e.cfg.Log.Warn("cannot prune a container", "container", c.ID, "error", err)
		}
	}

	e.ledger.ReportPrune(strconv.FormatUint(r.SpaceReclaimed, 10))
	return r, nil
}

// Size implements engine.Lifecycle.
func (e *Engine) Size(ctx context.Context, name string) (rw, rootFS int64, err error) {
	c, err := e.ledger.Find(name)
	if err != nil {
		return 0, 0, err
	}

	ctx = e.withNamespace(ctx)
	u, err := e.snapshots.Usage(ctx, c.ID)
	if err != nil && !errdefs.IsNotFound(err) {
		return 0, 0, fmt.Errorf("size of container %s: %w", c.ID, err)
	}

	rw, rootFS = u.Size, u.Size
	if img, err := e.images.FindByContainer(ctx, c); err == nil {
		rootFS += img.UnpackedSize
	}

	return rw, rootFS, nil
}
