package containerd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/wait"
)

// VolumeStore returns the store of the host's volumes.
func (e *Engine) VolumeStore() *volume.Store { return e.volumes }

// FreezeVolumes calls read while no container can write to the volumes. It returns nil only if that held throughout.
// The containers resume after limit at the latest, even if the daemon dies; the error is then DeadlineExceeded.
func (e *Engine) FreezeVolumes(
	ctx context.Context,
	names []string,
	limit time.Duration,
	read func(context.Context) error,
) error {
	// One at a time: a container may have volumes of two calls, and the first thaw would end both freezes.
	e.freezeMu.Lock()
	defer e.freezeMu.Unlock()

	return e.volumes.WithMounts(names, func(containers []string) (err error) {
		deadline := time.Now().Add(limit)
		ctx, cancel := context.WithDeadline(e.withNamespace(ctx), deadline)
		defer cancel()

		for _, id := range containers {
			if e.onlyReads(id, names) {
				continue
			}

			defer e.probes.NoteFreeze(id, deadline)()
			defer func() { err = cmp.Or(err, ctx.Err(), e.tasks.Thaw(context.WithoutCancel(ctx), id)) }()
			if err := e.tasks.Freeze(ctx, id, deadline); err != nil {
				if !time.Now().Before(deadline) {
					err = context.DeadlineExceeded // the shim's own timeout arrives without its type
				}
				return fmt.Errorf("cannot freeze container %.12s: %w", id, err)
			}
		}

		return read(ctx)
	})
}

// onlyReads reports whether the container is known to have no writable mount of the volumes.
func (e *Engine) onlyReads(id string, names []string) bool {
	c, err := e.ledger.Find(id)
	return err == nil && !slices.ContainsFunc(c.Mounts, func(m container.MountPoint) bool {
		return m.RW && slices.Contains(names, m.Name)
	})
}

// LeaseVolume lets the containers of a volume run until end, after which their shims freeze them. A later call thaws
// them. A zero end removes the limit.
func (e *Engine) LeaseVolume(ctx context.Context, name string, end time.Time) error {
	containers, err := e.volumes.SetLease(name, end)
	for _, id := range containers {
		// A container without a task has exited, or gets its leases before it starts.
		if sendErr := e.sendLease(ctx, id, name); sendErr != nil && !errdefs.IsNotFound(sendErr) {
			err = errors.Join(err, sendErr)
		}
	}

	return err
}

// sendLease passes a volume's lease to a container's shim. It repeats that if the lease has changed meanwhile, since
// the older value may have arrived last.
func (e *Engine) sendLease(ctx context.Context, id, name string) error {
	for {
		end := e.volumes.LeaseEnd(name)
		err := e.tasks.SetLease(e.withNamespace(ctx), id, name, end)
		nothingToRemove := end.IsZero() && errdefs.IsNotImplemented(err)
		if err != nil && !nothingToRemove {
			return fmt.Errorf("cannot bind container %.12s to the lease on volume %s: %w", id, name, err)
		}
		if end.Equal(e.volumes.LeaseEnd(name)) {
			return nil
		}
	}
}

// sendLeases binds a task that is about to start to the leases on its volumes.
func (e *Engine) sendLeases(ctx context.Context, c *ledger.Container) error {
	for _, m := range c.Mounts {
		if m.Type != mount.TypeVolume || e.volumes.LeaseEnd(m.Name).IsZero() {
			continue
		}
		if err := e.sendLease(ctx, c.ID, m.Name); err != nil {
			return err
		}
	}

	return nil
}

// waitForLeases waits while the container may be frozen for lack of a lease, which says nothing about its health.
func (e *Engine) waitForLeases(ctx context.Context, c *ledger.Container) {
	lapsed := func(m container.MountPoint) bool {
		v, err := e.volumes.Describe(m.Name)
		return err == nil && v.Leased && time.Now().After(e.volumes.LeaseEnd(m.Name))
	}

	for slices.ContainsFunc(c.Mounts, lapsed) {
		if wait.Sleep(ctx, time.Second) != nil {
			return
		}
	}
}
