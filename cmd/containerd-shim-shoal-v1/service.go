package main

import (
	"context"
	"errors"
	"fmt"
	"io"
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
	unreleased int                        // containers that hold resources, registered or not
	exiting    bool
}

// containerState holds the shim's resources for one container.
type containerState struct {
	target shimdata.Target
	drain  sync.WaitGroup
	log    *shimdata.LogWriter // nil if output is not logged
	attach *attachServer

	cancelCreate context.CancelFunc
	created      chan struct{}  // closed when Create returns; the other fields are constant from then on
	exited       chan struct{}  // capacity 1; signaled when containerd has handled the exit
	recording    sync.WaitGroup // the write of the exit file

	pid     int      // of the main process, or 0 if the creation has failed
	pidfd   int      // or -1; guarded by taskService.mu while the container is registered
	freezer *freezer // guarded like pidfd
	oom     *oomWatch
}

// RegisterTTRPC makes shim.RunShim serve this service rather than the embedded one.
func (svc *taskService) RegisterTTRPC(s *ttrpc.Server) error {
	taskapi.RegisterTTRPCTaskService(s, svc)
	svc.registerFreezer(s)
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

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	// Register the container first, so that an immediate exit can be recorded.
	c := &containerState{
		target:       target,
		cancelCreate: cancel,
		created:      make(chan struct{}),
		exited:       make(chan struct{}, 1),
		pidfd:        -1,
	}
	if err := svc.addContainer(r.ID, c); err != nil {
		return nil, err
	}

	resp, err := svc.createTask(ctx, c, r)
	if err != nil {
		svc.removeContainer(r.ID)
	}

	close(c.created)
	return resp, err
}

func (svc *taskService) addContainer(id string, c *containerState) error {
	svc.mu.Lock()
	defer svc.mu.Unlock()

	if svc.exiting {
		return errgrpc.ToGRPCf(errdefs.ErrUnavailable, "the shim is exiting")
	}
	if svc.containers[id] != nil {
		return errgrpc.ToGRPCf(errdefs.ErrAlreadyExists, "container %s", id)
	}

	svc.containers[id] = c
	svc.unreleased++
	return nil
}

// createTask opens the streams of c and creates its process. After an error, the caller must release c.
func (svc *taskService) createTask(
	ctx context.Context,
	c *containerState,
	r *taskapi.CreateTaskRequest,
) (_ *taskapi.CreateTaskResponse, err error) {
	c.attach, err = c.startAttachServer(r, func() { svc.closeStdin(r.ID) })
	if err != nil {
		return nil, errgrpc.ToGRPC(fmt.Errorf("streams of container %s: %w", r.ID, err))
	}

	writers, err := c.openOutput(ctx, r)
	for _, w := range writers {
		defer w.Close() // by then the runtime holds its own ends, or never will
	}
	if err != nil {
		return nil, errgrpc.ToGRPC(fmt.Errorf("log of container %s: %w", r.ID, err))
	}

	resp, err := svc.TTRPCTaskService.Create(ctx, r)
	if err != nil {
		return nil, err
	}

	c.pid = int(resp.Pid)
	c.oom = watchOOM(oomCounterPath(c.pid))

	svc.mu.Lock()
	defer svc.mu.Unlock()

	c.freezer = newFreezer(findOwnCgroup(c.pid, "freezer"), shimdata.Uptime)
	if fd, err := unix.PidfdOpen(c.pid, 0); err == nil {
		c.pidfd = fd
	}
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
	if sig == unix.SIGKILL {
		svc.freezerOf(id).end()
	}

	svc.mu.Lock()
	defer svc.mu.Unlock()

	c := svc.containers[id]
	if c == nil || c.pidfd < 0 {
		return unix.EBADF
	}
	return unix.PidfdSendSignal(c.pidfd, sig, nil, 0)
}

// Delete deletes an exec, or a task in any state. For a task, it waits until its output and its exit are written.
func (svc *taskService) Delete(ctx context.Context, r *taskapi.DeleteRequest) (*taskapi.DeleteResponse, error) {
	svc.mu.Lock()
	c := svc.containers[r.ID]
	svc.mu.Unlock()
	if c == nil || r.ExecID != "" {
		return svc.TTRPCTaskService.Delete(ctx, r)
	}

	c.cancelCreate()
	<-c.created
	if c.pid == 0 {
		return nil, errgrpc.ToGRPCf(errdefs.ErrNotFound, "container not created")
	}

	// The runtime discards output that is not read in time, so slow clients must not hold up reading.
	c.attach.disableBackpressure()

	// The process is still alive after an abandoned start. If it survives this, the deletion fails.
	_ = svc.signalMain(r.ID, unix.SIGKILL)
	select {
	case <-c.exited:
	case <-time.After(drainTimeout):
	}

	resp, err := svc.TTRPCTaskService.Delete(ctx, r)
	if err == nil {
		svc.removeContainer(r.ID)
		c.recording.Wait() // a late exit file would pass for that of the next run
	}

	return resp, err
}

// Shutdown makes the shim exit if it has no containers. Unlike containerd, it counts ones that are being created or
// whose logs are being flushed.
func (svc *taskService) Shutdown(ctx context.Context, r *taskapi.ShutdownRequest) (*types.Empty, error) {
	svc.mu.Lock()
	defer svc.mu.Unlock()

	if svc.unreleased > 0 {
		return &types.Empty{}, nil
	}

	svc.exiting = true
	return svc.TTRPCTaskService.Shutdown(ctx, r)
}

// shutdownAtEOF calls Shutdown when the daemon closes the lease or dies.
func (svc *taskService) shutdownAtEOF(ctx context.Context, lease io.Reader) {
	_, _ = io.Copy(io.Discard, lease)
	_, _ = svc.Shutdown(ctx, &taskapi.ShutdownRequest{}) // never fails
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

	svc.mu.Lock()
	defer svc.mu.Unlock()
	svc.unreleased--
}

// release closes the log, flushes and disconnects attached clients, and closes the descriptors.
func (c *containerState) release() {
	if c.log != nil {
		c.log.Close()
	}
	if c.attach != nil {
		c.attach.shutdown(drainTimeout / 2)
	}

	c.oom.close()
	if c.pidfd >= 0 {
		unix.Close(c.pidfd)
	}
}

// openOutput creates a FIFO for each output stream, stores its path in r and starts reading it. The caller must keep
// the returned write ends open until the runtime has opened its own, or the readers would see EOF. They are also
// returned with an error.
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

// Publish handles the exits of containers and drops all other events, which the daemon does not use. It does not
// block: all containers share one queue of events, and the disk may be slow or the daemon down.
func (r exitRecorder) Publish(ctx context.Context, topic string, e events.Event) error {
	exit, ok := e.(*apievents.TaskExit)
	if !ok || exit.ID != exit.ContainerID {
		return nil
	}

	r.service.mu.Lock()
	defer r.service.mu.Unlock()

	c := r.service.containers[exit.ContainerID]
	if c == nil { // the daemon has deleted it
		return nil
	}

	c.recording.Add(1)
	go func() {
		if err := c.recordExit(exit); err != nil {
			log.G(ctx).WithError(err).Errorf("exit record of container %s", exit.ContainerID)
		}
		c.recording.Done()

		_ = r.Publisher.Publish(ctx, topic, e) // retries by itself; a new daemon reads the exit file
	}()

	return nil
}

// recordExit writes the exit file, unless the exit is that of an earlier run.
func (c *containerState) recordExit(exit *apievents.TaskExit) error {
	<-c.created
	if int(exit.Pid) != c.pid {
		return nil
	}

	select {
	case c.exited <- struct{}{}:
	default:
	}

	return shimdata.WriteExit(c.target.Exit, shimdata.Exit{
		Pid:       c.pid,
		Code:      int(exit.ExitStatus),
		At:        exit.ExitedAt.AsTime(),
		OOMKilled: c.oom.oomKilled(int(exit.ExitStatus)),
	})
}
