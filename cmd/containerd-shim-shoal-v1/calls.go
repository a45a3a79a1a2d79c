package main

import (
	"cmp"
	"context"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	tasktypes "github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/pkg/protobuf/types"
	"github.com/containerd/errdefs"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// The calls in this file act on a container that exists. An empty ExecID means its main process.

// withContainer calls do with a container, and returns an empty response.
func (svc *taskService) withContainer(id string, do func(*container) error) (*types.Empty, error) {
	c, err := svc.findContainer(id)
	if err != nil {
		return nil, err
	}
	return &types.Empty{}, do(c)
}

// withProcess calls do with a process, and returns an empty response.
func (svc *taskService) withProcess(id, execID string, do func(*process) error) (*types.Empty, error) {
	_, p, err := svc.findProcess(id, execID)
	if err != nil {
		return nil, err
	}
	return &types.Empty{}, do(p)
}

// Exec adds a process to a container, without starting it.
func (svc *taskService) Exec(_ context.Context, r *taskapi.ExecProcessRequest) (*types.Empty, error) {
	e, err := newExecProcess(r)
	if err != nil {
		return nil, err
	}
	return svc.withContainer(r.ID, func(c *container) error { return c.addExec(r.ExecID, e) })
}

// Start starts a container or an exec.
func (svc *taskService) Start(ctx context.Context, r *taskapi.StartRequest) (*taskapi.StartResponse, error) {
	c, err := svc.findContainer(r.ID)
	if err != nil {
		return nil, err
	}
	if r.ExecID == "" {
		return &taskapi.StartResponse{Pid: uint32(c.main.child.pid)}, c.start(ctx)
	}

	e, err := c.findExec(r.ExecID)
	if err != nil {
		return nil, err
	}
	if err := e.start(ctx, c); err != nil {
		return nil, err
	}

	return &taskapi.StartResponse{Pid: uint32(e.child.pid)}, nil
}

// State returns the status of a process. It waits for a start in progress.
func (svc *taskService) State(_ context.Context, r *taskapi.StateRequest) (*taskapi.StateResponse, error) {
	c, p, err := svc.findProcess(r.ID, r.ExecID)
	if err != nil {
		return nil, err
	}

	status := c.currentStatus()
	pid, exit, ended := p.status()
	if ended {
		status = tasktypes.Status_STOPPED
	} else if pid == 0 {
		status = tasktypes.Status_CREATED
	}

	return &taskapi.StateResponse{
		ID:         cmp.Or(r.ExecID, r.ID),
		Bundle:     c.runtime.bundle,
		Pid:        uint32(pid),
		Status:     status,
		ExitStatus: uint32(exit.code),
		ExitedAt:   timestamppb.New(exit.at),
	}, nil
}

// Wait waits until a process has ended.
func (svc *taskService) Wait(ctx context.Context, r *taskapi.WaitRequest) (*taskapi.WaitResponse, error) {
	_, p, err := svc.findProcess(r.ID, r.ExecID)
	if err != nil {
		return nil, err
	}
	if err := p.wait(ctx); err != nil {
		return nil, err
	}

	_, exit, _ := p.status()
	return &taskapi.WaitResponse{ExitStatus: uint32(exit.code), ExitedAt: timestamppb.New(exit.at)}, nil
}

// Kill signals a process, or all of a container.
func (svc *taskService) Kill(ctx context.Context, r *taskapi.KillRequest) (*types.Empty, error) {
	sig := unix.Signal(r.Signal)
	if r.ExecID == "" {
		return svc.withContainer(r.ID, func(c *container) error { return c.signal(ctx, sig, r.All) })
	}
	return svc.withProcess(r.ID, r.ExecID, func(p *process) error { return p.signal(sig) })
}

// ResizePty sets the size of a process's terminal.
func (svc *taskService) ResizePty(_ context.Context, r *taskapi.ResizePtyRequest) (*types.Empty, error) {
	return svc.withProcess(r.ID, r.ExecID, func(p *process) error {
		return p.resize(uint16(r.Height), uint16(r.Width))
	})
}

// CloseIO ends a process's input.
func (svc *taskService) CloseIO(_ context.Context, r *taskapi.CloseIORequest) (*types.Empty, error) {
	return svc.withProcess(r.ID, r.ExecID, func(p *process) error {
		p.closeInput()
		return nil
	})
}

// Pause freezes a container for the user.
func (svc *taskService) Pause(ctx context.Context, r *taskapi.PauseRequest) (*types.Empty, error) {
	return svc.withContainer(r.ID, func(c *container) error { return c.setPaused(ctx, true) })
}

// Resume undoes Pause.
func (svc *taskService) Resume(ctx context.Context, r *taskapi.ResumeRequest) (*types.Empty, error) {
	return svc.withContainer(r.ID, func(c *container) error { return c.setPaused(ctx, false) })
}

// Update changes a container's limits.
func (svc *taskService) Update(ctx context.Context, r *taskapi.UpdateTaskRequest) (*types.Empty, error) {
	return svc.withContainer(r.ID, func(c *container) error { return c.update(ctx, r.Resources.GetValue()) })
}

// Pids lists all processes of a container.
func (svc *taskService) Pids(ctx context.Context, r *taskapi.PidsRequest) (*taskapi.PidsResponse, error) {
	c, err := svc.findContainer(r.ID)
	if err != nil {
		return nil, err
	}

	pids, err := c.runtime.listPids(ctx)
	resp := &taskapi.PidsResponse{}
	for _, pid := range pids {
		resp.Processes = append(resp.Processes, &tasktypes.ProcessInfo{Pid: pid})
	}

	return resp, err
}

// Stats is not implemented, because the daemon reads cgroups itself.
func (svc *taskService) Stats(context.Context, *taskapi.StatsRequest) (*taskapi.StatsResponse, error) {
	return nil, errdefs.ErrNotImplemented
}

// Checkpoint is not implemented.
func (svc *taskService) Checkpoint(context.Context, *taskapi.CheckpointTaskRequest) (*types.Empty, error) {
	return nil, errdefs.ErrNotImplemented
}
