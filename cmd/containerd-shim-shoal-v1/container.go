package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	tasktypes "github.com/containerd/containerd/api/types/task"
	"github.com/containerd/errdefs"
	"github.com/containerd/log"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
)

const (
	// drainTimeout is how long a deletion waits for a killed process, and then for its remaining output.
	drainTimeout = 10 * time.Second
	// orphanTimeout is how long the output of an exec waits for a slow client after its container is deleted.
	orphanTimeout = 10 * time.Minute
	// cleanupTimeout bounds a run of the runtime that no caller can cancel.
	cleanupTimeout = time.Minute
)

var (
	errNoContainer  = errdefs.ErrNotFound.WithMessage("container not created")
	errStillRunning = errdefs.ErrFailedPrecondition.WithMessage("cannot delete a running process")
)

// container is one run of a container.
type container struct {
	id           string
	cancelCreate context.CancelFunc
	created      chan struct{} // closed when create returns; the fields up to mu are constant from then on
	recorded     chan struct{} // closed when the exit file is written

	main       process // without a child if the creation has failed
	runtime    *ociRuntime
	target     shimdata.Target
	sharesPIDs bool                // its other processes do not end with the main one
	log        *shimdata.LogWriter // nil if output is not logged
	attach     *attachServer
	freezer    *freezer
	oom        *oomWatch

	mu      sync.Mutex // held while the runtime changes the container
	status  tasktypes.Status
	execs   map[string]*execProcess // by ID
	deleted bool
}

func newContainer(id string, cancelCreate context.CancelFunc) *container {
	return &container{
		id:           id,
		cancelCreate: cancelCreate,
		created:      make(chan struct{}),
		recorded:     make(chan struct{}),
		main:         process{done: make(chan struct{})},
		execs:        map[string]*execProcess{},
	}
}

func (c *container) currentStatus() tasktypes.Status {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.status
}

// checkLocked returns an error unless the container has one of the statuses that allow verb.
func (c *container) checkLocked(verb string, allowed ...tasktypes.Status) error {
	if slices.Contains(allowed, c.status) {
		return nil
	}

	status := strings.ToLower(c.status.String())
	return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf("cannot %s a %s container", verb, status))
}

// transition calls run to take the container from one status to another.
func (c *container) transition(verb string, from, to tasktypes.Status, run func() error) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if err := c.checkLocked(verb, from); err != nil {
		return err
	}
	if err := run(); err != nil {
		return verbError(verb, err)
	}

	c.status = to
	return nil
}

func (c *container) start(ctx context.Context) error {
	return c.transition("start", tasktypes.Status_CREATED, tasktypes.Status_RUNNING, func() error {
		return c.runtime.start(ctx)
	})
}

// setPaused pauses or resumes the container for the user. It is not resumed if its lease has ended meanwhile.
func (c *container) setPaused(ctx context.Context, paused bool) error {
	verb, from, to := "pause", tasktypes.Status_RUNNING, tasktypes.Status_PAUSED
	if !paused {
		verb, from, to = "resume", to, from
	}

	return c.freezer.setPaused(ctx, paused, func() error {
		return c.transition(verb, from, to, func() error { return c.runtime.call(ctx, verb, c.id) })
	})
}

func (c *container) update(ctx context.Context, limits []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	err := c.checkLocked("update", tasktypes.Status_CREATED, tasktypes.Status_RUNNING, tasktypes.Status_PAUSED)
	if err != nil {
		return err
	}

	pid, _, _ := c.main.status()
	return c.runtime.update(ctx, pid, limits)
}

// signal signals the main process, or with all set, every process.
func (c *container) signal(ctx context.Context, sig unix.Signal, all bool) error {
	if sig == unix.SIGKILL {
		c.freezer.end()
	}
	if all {
		return c.runtime.call(ctx, "kill", "--all", c.id, strconv.Itoa(int(sig)))
	}
	return c.main.signal(sig)
}

func (c *container) addExec(id string, e *execProcess) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if err := c.checkLocked("exec in", tasktypes.Status_CREATED, tasktypes.Status_RUNNING); err != nil {
		return err
	}
	if c.execs[id] != nil {
		return fmt.Errorf("exec %s: %w", id, errdefs.ErrAlreadyExists)
	}

	c.execs[id] = e
	return nil
}

func (c *container) findExec(id string) (*execProcess, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if e := c.execs[id]; e != nil {
		return e, nil
	}
	return nil, fmt.Errorf("process does not exist %s: %w", id, errdefs.ErrNotFound)
}

func (c *container) listExecs() []*execProcess {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Values(c.execs))
}

func (c *container) deleteExec(id string) error {
	e, err := c.findExec(id)
	if err != nil {
		return err
	}
	if err := e.release(drainTimeout); err != nil {
		return err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.execs, id)
	return nil
}

// awaitExit waits for the main process, ends the others, and writes the exit file.
func (c *container) awaitExit(ctx context.Context) exit {
	child := c.main.child
	<-child.reaped

	c.endOthers(ctx)
	c.mu.Lock()
	c.status = tasktypes.Status_STOPPED
	c.main.finish()
	c.mu.Unlock()

	defer close(c.recorded)
	err := shimdata.WriteExit(c.target.Exit, shimdata.Exit{
		Pid:       child.pid,
		Code:      child.exit.code,
		At:        child.exit.at.UTC(),
		OOMKilled: c.oom.oomKilled(child.exit.code),
	})
	if err != nil {
		log.L.WithError(err).Errorf("cannot record the exit of container %s", c.id)
	}

	return child.exit
}

// endOthers ends the processes that have outlived the main one, and waits for the execs among them.
func (c *container) endOthers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()

	if c.sharesPIDs {
		if err := c.signal(ctx, unix.SIGKILL, true); err != nil {
			log.L.WithError(err).Errorf("cannot kill the remaining processes of container %s", c.id)
		}
	}

	if c.currentStatus() == tasktypes.Status_PAUSED { // runc deletes no frozen container
		_ = c.runtime.call(ctx, "resume", c.id) // fails if the runtime has seen the exit
	}

	for _, e := range c.listExecs() {
		e.end()
	}
}

// delete removes a container in any state, and returns when its output and its exit are written. It can be retried.
func (c *container) delete(ctx context.Context) error {
	// The container's last output is lost if it is not read in time, so slow clients must not hold up reading.
	c.attach.disableBackpressure()

	_ = c.signal(ctx, unix.SIGKILL, false) // the process is still alive after an abandoned start
	select {
	case <-c.main.done:
	case <-time.After(drainTimeout):
		return errStillRunning
	}

	c.main.streams.drain(drainTimeout)
	<-c.recorded // a late exit file would pass for that of the next run

	if err := c.deleteStopped(ctx); err != nil {
		return err
	}

	c.release()
	return nil
}

// deleteStopped has the runtime forget the container, and unmounts it. It succeeds at most once.
func (c *container) deleteStopped(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()

	c.mu.Lock()
	defer c.mu.Unlock()

	if c.deleted {
		return errNoContainer
	}
	if err := c.runtime.delete(ctx); err != nil {
		return verbError("delete", err)
	}
	if err := unmountRootfs(c.runtime.bundle); err != nil {
		return fmt.Errorf("unmount the root filesystem: %w", err)
	}

	c.deleted = true
	return nil
}

// release closes the streams and the log, and flushes and disconnects attached clients.
func (c *container) release() {
	c.main.streams.close()
	c.main.streams.drain(drainTimeout) // for the last write to the log

	if c.log != nil {
		c.log.Close()
	}
	if c.attach != nil {
		c.attach.shutdown(drainTimeout / 2)
	}

	c.oom.close()
	for _, e := range c.listExecs() {
		go func() { _ = e.release(orphanTimeout) }() // none is running
	}
}
