package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"sync"

	apievents "github.com/containerd/containerd/api/events"
	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/containerd/v2/core/events"
	"github.com/containerd/containerd/v2/core/runtime" // also registers the types of -info
	"github.com/containerd/containerd/v2/pkg/protobuf/types"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/containerd/ttrpc"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// taskService serves containerd's task API. This file has the calls that change which containers the shim has.
type taskService struct {
	launcher  *launcher
	publisher events.Publisher
	stop      func() // makes the shim exit

	mu         sync.Mutex
	containers map[string]*container // by ID; from the beginning of Create to the end of Delete
	stopping   bool
}

// RegisterTTRPC is called by shim.RunShim.
func (svc *taskService) RegisterTTRPC(s *ttrpc.Server) error {
	taskapi.RegisterTTRPCTaskService(s, svc)
	svc.registerFreezer(s)
	return nil
}

// UnaryServerInterceptor is called by shim.RunShim. It makes errors keep their class on the way to the daemon.
func (svc *taskService) UnaryServerInterceptor() ttrpc.UnaryServerInterceptor {
	return func(ctx context.Context, u ttrpc.Unmarshaler, _ *ttrpc.UnaryServerInfo, call ttrpc.Method) (any, error) {
		resp, err := call(ctx, u)
		return resp, errgrpc.ToGRPC(err)
	}
}

// Create creates a container, whose process waits for Start. Its stdout must be a URL of package shimdata.
func (svc *taskService) Create(ctx context.Context, r *taskapi.CreateTaskRequest) (*taskapi.CreateTaskResponse, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	c := newContainer(r.ID, cancel)
	if err := svc.addContainer(c); err != nil {
		return nil, err
	}
	defer close(c.created)

	if err := c.create(ctx, svc.launcher, r); err != nil {
		svc.removeContainer(c)
		return nil, err
	}

	go svc.publishExit(context.WithoutCancel(ctx), c)
	return &taskapi.CreateTaskResponse{Pid: uint32(c.main.child.pid)}, nil
}

// publishExit sends the only event that the daemon uses. The publisher retries; a new daemon reads the exit file.
func (svc *taskService) publishExit(ctx context.Context, c *container) {
	exit := c.awaitExit(ctx)
	_ = svc.publisher.Publish(ctx, runtime.TaskExitEventTopic, &apievents.TaskExit{
		ContainerID: c.id,
		ID:          c.id,
		Pid:         uint32(c.main.child.pid),
		ExitStatus:  uint32(exit.code),
		ExitedAt:    timestamppb.New(exit.at),
	})
}

// Delete deletes an exec that is not running, or a container in any state.
func (svc *taskService) Delete(ctx context.Context, r *taskapi.DeleteRequest) (*taskapi.DeleteResponse, error) {
	if c := svc.lookUp(r.ID); c != nil && r.ExecID == "" {
		c.cancelCreate()
		<-c.created
	}

	c, p, err := svc.findProcess(r.ID, r.ExecID)
	if err != nil {
		return nil, err
	}

	if r.ExecID != "" {
		err = c.deleteExec(r.ExecID)
	} else {
		err = svc.deleteContainer(ctx, c)
	}

	pid, exit, _ := p.status()
	return &taskapi.DeleteResponse{
		Pid:        uint32(pid),
		ExitStatus: uint32(exit.code),
		ExitedAt:   timestamppb.New(exit.at),
	}, err
}

func (svc *taskService) deleteContainer(ctx context.Context, c *container) error {
	if err := c.delete(ctx); err != nil {
		return err
	}

	svc.removeContainer(c)
	return nil
}

// Connect returns the PIDs of the shim and, if it has that container, of its main process.
func (svc *taskService) Connect(_ context.Context, r *taskapi.ConnectRequest) (*taskapi.ConnectResponse, error) {
	resp := &taskapi.ConnectResponse{ShimPid: uint32(os.Getpid())}
	if c, err := svc.findContainer(r.ID); err == nil {
		resp.TaskPid = uint32(c.main.child.pid)
	}
	return resp, nil
}

// Shutdown makes the shim exit if it has no containers.
func (svc *taskService) Shutdown(context.Context, *taskapi.ShutdownRequest) (*types.Empty, error) {
	svc.stopIfEmpty()
	return &types.Empty{}, nil
}

// stopAtEOF stops an empty shim when the daemon closes the lease or dies.
func (svc *taskService) stopAtEOF(lease io.Reader) {
	_, _ = io.Copy(io.Discard, lease)
	svc.stopIfEmpty()
}

func (svc *taskService) stopIfEmpty() {
	svc.mu.Lock()
	defer svc.mu.Unlock()

	if len(svc.containers) == 0 {
		svc.stopping = true
		svc.stop()
	}
}

func (svc *taskService) addContainer(c *container) error {
	svc.mu.Lock()
	defer svc.mu.Unlock()

	if svc.stopping {
		return errdefs.ErrUnavailable.WithMessage("the shim is exiting")
	}
	if svc.containers[c.id] != nil {
		return fmt.Errorf("container %s: %w", c.id, errdefs.ErrAlreadyExists)
	}

	svc.containers[c.id] = c
	return nil
}

func (svc *taskService) removeContainer(c *container) {
	svc.mu.Lock()
	defer svc.mu.Unlock()
	delete(svc.containers, c.id)
}

// lookUp returns a container, which may still be being created, or nil.
func (svc *taskService) lookUp(id string) *container {
	svc.mu.Lock()
	defer svc.mu.Unlock()
	return svc.containers[id]
}

// findContainer returns a container that has been created.
func (svc *taskService) findContainer(id string) (*container, error) {
	if c := svc.lookUp(id); c != nil && isClosed(c.created) && c.main.child != nil {
		return c, nil
	}
	return nil, errNoContainer
}

// findProcess returns an exec, or the main process if execID is empty.
func (svc *taskService) findProcess(id, execID string) (*container, *process, error) {
	c, err := svc.findContainer(id)
	if err != nil {
		return nil, nil, err
	}
	if execID == "" {
		return c, &c.main, nil
	}

	e, err := c.findExec(execID)
	if err != nil {
		return nil, nil, err
	}

	return c, &e.process, nil
}
