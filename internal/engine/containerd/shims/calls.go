package shims

import (
	"context"
	"errors"
	"fmt"
	"syscall"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/containerd/ttrpc"
	"github.com/containerd/typeurl/v2"
	"github.com/opencontainers/runtime-spec/specs-go"
)

// In this file, id is a container's, and an empty execID means its main process.

type shimAPI = taskapi.TTRPCTaskService

// call sends a request to the shim of the task that it names.
func call[Req interface{ GetID() string }, Resp any](
	ctx context.Context,
	m *Manager,
	method func(shimAPI, context.Context, Req) (*Resp, error),
	req Req,
) (*Resp, error) {
	t := m.find(req.GetID())
	if t == nil {
		return nil, fmt.Errorf("task %s: %w", req.GetID(), errdefs.ErrNotFound)
	}

	resp, err := method(t.api, ctx, req)
	return resp, nativeError(err)
}

// nativeError converts the error of a call to one of package errdefs. The tasks of a dead shim are not found.
func nativeError(err error) error {
	if errors.Is(err, ttrpc.ErrClosed) {
		return errdefs.ErrNotFound.WithMessage("the container's shim is gone")
	}
	return errgrpc.ToNative(err)
}

// Start starts a created process and returns its PID.
func (m *Manager) Start(ctx context.Context, id, execID string) (int, error) {
	resp, err := call(ctx, m, shimAPI.Start, &taskapi.StartRequest{ID: id, ExecID: execID})
	return int(resp.GetPid()), err
}

// State returns the state of a process.
func (m *Manager) State(ctx context.Context, id, execID string) (*taskapi.StateResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	return call(ctx, m, shimAPI.State, &taskapi.StateRequest{ID: id, ExecID: execID})
}

// Wait waits for a process and returns its exit code.
func (m *Manager) Wait(ctx context.Context, id, execID string) (int, error) {
	resp, err := call(ctx, m, shimAPI.Wait, &taskapi.WaitRequest{ID: id, ExecID: execID})
	return int(resp.GetExitStatus()), err
}

// Kill signals a process.
func (m *Manager) Kill(ctx context.Context, id, execID string, signal syscall.Signal) error {
	_, err := call(ctx, m, shimAPI.Kill, &taskapi.KillRequest{ID: id, ExecID: execID, Signal: uint32(signal)})
	return err
}

// Resize sets the size of a process's terminal.
func (m *Manager) Resize(ctx context.Context, id, execID string, height, width uint) error {
	_, err := call(ctx, m, shimAPI.ResizePty, &taskapi.ResizePtyRequest{
		ID:     id,
		ExecID: execID,
		Height: uint32(height),
		Width:  uint32(width),
	})
	return err
}

// CloseStdin closes the shim's end of a process's input.
func (m *Manager) CloseStdin(ctx context.Context, id, execID string) error {
	_, err := call(ctx, m, shimAPI.CloseIO, &taskapi.CloseIORequest{ID: id, ExecID: execID, Stdin: true})
	return err
}

// CreateExec adds a process to a task, without starting it.
func (m *Manager) CreateExec(ctx context.Context, req *taskapi.ExecProcessRequest) error {
	_, err := call(ctx, m, shimAPI.Exec, req)
	return err
}

// DeleteExec closes the streams of an added process that is not running, and forgets it.
func (m *Manager) DeleteExec(ctx context.Context, id, execID string) error {
	_, err := call(ctx, m, shimAPI.Delete, &taskapi.DeleteRequest{ID: id, ExecID: execID})
	return err
}

// Pids returns the PIDs of all processes of a task.
func (m *Manager) Pids(ctx context.Context, id string) ([]int, error) {
	resp, err := call(ctx, m, shimAPI.Pids, &taskapi.PidsRequest{ID: id})

	var pids []int
	for _, p := range resp.GetProcesses() {
		pids = append(pids, int(p.Pid))
	}
	return pids, err
}

// Pause freezes a task.
func (m *Manager) Pause(ctx context.Context, id string) error {
	_, err := call(ctx, m, shimAPI.Pause, &taskapi.PauseRequest{ID: id})
	return err
}

// Resume thaws a task.
func (m *Manager) Resume(ctx context.Context, id string) error {
	_, err := call(ctx, m, shimAPI.Resume, &taskapi.ResumeRequest{ID: id})
	return err
}

// Update changes a task's resource limits.
func (m *Manager) Update(ctx context.Context, id string, limits *specs.LinuxResources) error {
	resources, err := typeurl.MarshalAnyToProto(limits)
	if err != nil {
		return err
	}

	_, err = call(ctx, m, shimAPI.Update, &taskapi.UpdateTaskRequest{ID: id, Resources: resources})
	return err
}
