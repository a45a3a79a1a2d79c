package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	apievents "github.com/containerd/containerd/api/events"
	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/containerd/v2/core/events"
	"github.com/containerd/containerd/v2/pkg/protobuf/types"
	"github.com/containerd/containerd/v2/pkg/shim"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/containerd/log"
	"github.com/containerd/ttrpc"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
)

// drainTimeout is how long Delete waits for an exited container's remaining output. A process that outlives the
// container (--pid=host) may hold the pipes open forever.
const drainTimeout = 10 * time.Second

// taskService extends containerd's task service to handle the stdout URLs of package shimdata.
type taskService struct {
	taskapi.TTRPCTaskService

	mu         sync.Mutex
	containers map[string]*containerState // by container ID
}

// containerState holds the shim's resources for one container.
type containerState struct {
	target shimdata.Target
	drain  sync.WaitGroup
	log    *shimdata.LogWriter // nil if output is not logged
	attach *attachServer

	// taskService.mu guards these while the container is registered.
	pidfd int       // of the main process, or -1
	oom   *oomWatch // nil until the container is created
}

// RegisterTTRPC makes shim.RunShim serve this service rather than the embedded one.
func (svc *taskService) RegisterTTRPC(s *ttrpc.Server) error {
	taskapi.RegisterTTRPCTaskService(s, svc)
	return nil
}

// Create replaces a shimdata stdout URL with FIFOs that this process reads, then creates the task.
func (svc *taskService) Create(ctx context.Context, r *taskapi.CreateTaskRequest) (*taskapi.CreateTaskResponse, error) {
	target, ours, err := shimdata.ParseTarget(r.Stdout)
	if err != nil {
		return nil, errgrpc.ToGRPCf(errdefs.ErrInvalidArgument, "%s", err)
	}
	if !ours {
		return svc.TTRPCTaskService.Create(ctx, r)
	}

	c := &containerState{target: target, pidfd: -1}
	c.attach, err = c.startAttachServer(r, func() { svc.closeStdin(r.ID) })
	if err != nil {
		return nil, errgrpc.ToGRPC(fmt.Errorf("streams of container %s: %w", r.ID, err))
	}

	writers, err := c.openOutput(ctx, r)
	if err != nil {
		c.attach.shutdown(0)
		return nil, errgrpc.ToGRPC(fmt.Errorf("log of container %s: %w", r.ID, err))
	}

	// Register the container first, so that an immediate exit can be recorded.
	svc.mu.Lock()
	svc.containers[r.ID] = c
	svc.mu.Unlock()

	resp, err := svc.TTRPCTaskService.Create(ctx, r)
	for _, w := range writers { // the runtime holds its own ends now, or never will
		w.Close()
	}
	if err != nil {
		svc.removeContainer(r.ID)
		return nil, err
	}

	svc.mu.Lock()
	defer svc.mu.Unlock()

	if fd, err := unix.PidfdOpen(int(resp.Pid), 0); err == nil {
		c.pidfd = fd
	}

	c.oom = watchOOM(oomCounterPath(int(resp.Pid)))
	return resp, nil
}

// Kill signals the main process through its pidfd, which is immune to PID reuse and saves running runc.
func (svc *taskService) Kill(ctx context.Context, r *taskapi.KillRequest) (*types.Empty, error) {
	if r.ExecID == "" && !r.All {
		switch err := svc.signalMain(r.ID, unix.Signal(r.Signal)); {
		case err == nil:
			return &types.Empty{}, nil
		case errors.Is(err, unix.ESRCH):
			return nil, errgrpc.ToGRPCf(errdefs.ErrNotFound, "process already finished")
		}
	}

	return svc.TTRPCTaskService.Kill(ctx, r)
}

// signalMain signals a container's pidfd. It holds the lock, so that the descriptor cannot be closed meanwhile.
func (svc *taskService) signalMain(id string, sig unix.Signal) error {
	svc.mu.Lock()
	defer svc.mu.Unlock()

	c := svc.containers[id]
	if c == nil || c.pidfd < 0 {
		return unix.EBADF
	}
	return unix.PidfdSendSignal(c.pidfd, sig, nil, 0)
}

// Delete deletes the task and waits until all its output is in the log.
func (svc *taskService) Delete(ctx context.Context, r *taskapi.DeleteRequest) (*taskapi.DeleteResponse, error) {
	if r.ExecID == "" {
		// The runtime discards output that is not read in time, so slow clients must not hold up reading.
		svc.mu.Lock()
		if c := svc.containers[r.ID]; c != nil {
			c.attach.disableBackpressure()
		}
		svc.mu.Unlock()
	}

	resp, err := svc.TTRPCTaskService.Delete(ctx, r)
	if err == nil && r.ExecID == "" {
		svc.removeContainer(r.ID)
	}

	return resp, err
}

// removeContainer waits for a container's output to drain and releases its resources.
func (svc *taskService) removeContainer(id string) {
	svc.mu.Lock()
	c := svc.containers[id]
	delete(svc.containers, id)
	svc.mu.Unlock()
	if c == nil {
		return
	}

	done := make(chan struct{})
	go func() { c.drain.Wait(); close(done) }()
	select {
	case <-done:
	case <-time.After(drainTimeout):
		log.L.Warnf("container %s: output not drained after %s", id, drainTimeout)
	}

	c.release()
}

// release closes the log, flushes and disconnects attached clients, and closes the pidfd.
func (c *containerState) release() {
	if c.log != nil {
		c.log.Close()
	}
	c.attach.shutdown(drainTimeout / 2)
	if c.pidfd >= 0 {
		unix.Close(c.pidfd)
	}
}

// openOutput creates a FIFO for each output stream, stores its path in r and starts reading it. The caller must keep
// the returned write ends open until the runtime has opened its own, or the readers would see EOF.
func (c *containerState) openOutput(ctx context.Context, r *taskapi.CreateTaskRequest) (_ []*os.File, err error) {
	if c.target.Log != "" {
		c.log, err = shimdata.OpenLog(c.target)
		if err != nil {
			return nil, err
		}
	} else if c.target.Attach == "" {
		r.Stdout, r.Stderr = "", ""
		return nil, nil
	}

	var writers []*os.File
	defer func() {
		if err != nil {
			for _, w := range writers {
				w.Close()
			}

			if c.log != nil {
				c.log.Close()
			}
		}
	}()

	streams := map[string]*string{"stdout": &r.Stdout, "stderr": &r.Stderr}
	if r.Terminal {
		delete(streams, "stderr") // a terminal has one stream
		r.Stderr = ""
	}

	for name, field := range streams {
		path := filepath.Join(r.Bundle, name+".fifo")
		if err := syscall.Mkfifo(path, 0o600); err != nil && !errors.Is(err, os.ErrExist) {
			return writers, err
		}

		rd, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
		if err != nil {
			return writers, err
		}

		wr, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			rd.Close()
			return writers, err
		}

		writers = append(writers, wr)
		*field = path
		c.drain.Go(func() {
			defer rd.Close()
			if err := c.copyOutput(name, rd); err != nil {
				log.G(ctx).WithError(err).Errorf("log of container %s", r.ID)
			}
		})
	}

	return writers, nil
}

// exitRecorder writes a container's exit to disk before publishing it.
type exitRecorder struct {
	shim.Publisher
	service *taskService
}

func (r exitRecorder) Publish(ctx context.Context, topic string, e events.Event) error {
	if exit, ok := e.(*apievents.TaskExit); ok && exit.ID == exit.ContainerID {
		r.service.mu.Lock()
		c := r.service.containers[exit.ContainerID]
		var oom *oomWatch
		if c != nil {
			oom = c.oom
		}
		r.service.mu.Unlock()

		if c != nil {
			err := shimdata.WriteExit(c.target.Exit, shimdata.Exit{
				Pid:       int(exit.Pid),
				Code:      int(exit.ExitStatus),
				At:        exit.ExitedAt.AsTime(),
				OOMKilled: oom.oomKilled(int(exit.ExitStatus)),
			})
			if err != nil {
				log.G(ctx).WithError(err).Errorf("exit record of container %s", exit.ContainerID)
			}
		}
	}

	return r.Publisher.Publish(ctx, topic, e)
}
