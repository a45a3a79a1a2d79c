package node

import (
	"context"
	"errors"

	"github.com/moby/moby/api/types/image"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/overlay"
	"shoal.dev/shoal/internal/node/reserve"
)

// openMachineWithReserve opens the machine, whose databases need room even to be opened.
func (n *localNode) openMachineWithReserve(ctx context.Context) error {
	return n.reserve.Lend(ctx, reserve.Create, func() error { return n.openMachine(ctx) })
}

// raftReserve returns the bytes that a manager's log allocates in advance. A simulated machine reserves nothing.
func (n *localNode) raftReserve() int64 {
	if n.reserve == nil {
		return 0
	}
	return n.reserve.Size() / 4
}

// retryWithReserve calls op, and again with room from the reserve if the disk is full.
func (n *localNode) retryWithReserve(ctx context.Context, op func() error) error {
	if n.reserve == nil {
		return op()
	}
	return n.reserve.Retry(ctx, reserve.Create, op)
}

// engineWithReserve is an engine that can still run containers, and remove things, on a full disk.
type engineWithReserve struct {
	Engine
	reserve *reserve.Reserve
}

func (e engineWithReserve) Create(ctx context.Context, s engine.Spec) (id string, warnings []string, err error) {
	err = e.reserve.Lend(ctx, reserve.Create, func() (err error) {
		id, warnings, err = e.Engine.Create(ctx, s)
		return err
	})
	return id, warnings, err
}

func (e engineWithReserve) MoveFiles(ctx context.Context, from, to string, o engine.MoveOptions) error {
	return e.reserve.Lend(ctx, reserve.Create, func() error { return e.Engine.MoveFiles(ctx, from, to, o) })
}

func (e engineWithReserve) Start(ctx context.Context, name string) error {
	return e.reserve.Lend(ctx, reserve.Start, func() error { return e.Engine.Start(ctx, name) })
}

func (e engineWithReserve) Remove(ctx context.Context, name string, force bool) error {
	return e.reserve.Retry(ctx, reserve.Remove, func() error { return e.Engine.Remove(ctx, name, force) })
}

func (e engineWithReserve) Purge(ctx context.Context, name string, force bool) error {
	return e.reserve.Retry(ctx, reserve.Remove, func() error { return e.Engine.Purge(ctx, name, force) })
}

func (e engineWithReserve) RemoveVolume(ctx context.Context, name string, force bool) error {
	return e.reserve.Retry(ctx, reserve.Remove, func() error { return e.Engine.RemoveVolume(ctx, name, force) })
}

func (e engineWithReserve) RemoveImage(ctx context.Context, ref string, force bool) ([]image.DeleteResponse, error) {
	var removed []image.DeleteResponse
	err := e.reserve.Retry(ctx, reserve.Remove, func() (err error) {
		removed, err = e.Engine.RemoveImage(ctx, ref, force)
		return err
	})
	return removed, err
}

// kernelWithReserve is a kernel that can still record its networks on a full disk.
type kernelWithReserve struct {
	*overlay.Kernel
	reserve *reserve.Reserve
}

func (k kernelWithReserve) Apply(ctx context.Context, d network.Desired) error {
	apply := func() error { return k.Kernel.Apply(ctx, d) }
	err := apply()

	// The failure of one overlay network is not an error of Apply.
	lacksRoom := errors.Is(err, unix.ENOSPC)
	for _, o := range d.Overlays {
		lacksRoom = lacksRoom || errors.Is(k.OverlayErr(o.ID), unix.ENOSPC)
	}
	if lacksRoom {
		return k.reserve.Lend(ctx, reserve.Create, apply)
	}
	return err
}
