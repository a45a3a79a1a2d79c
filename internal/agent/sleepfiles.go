package agent

import (
	"context"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/lib/wait"
)

// A sleeping replica has two containers. The stopped one has its files and its log. The prepared one is empty, and
// gets them as it starts, which discards whatever was written to it.

// findOwner returns the runner whose container c is, or nil. The label alone proves nothing, because an image that was
// committed from a task passes it on.
func (a *Agent) findOwner(c *container.InspectResponse) *runner {
	r := a.findRunner(c.Config.Labels[labelTaskID])
	if r == nil || strings.TrimPrefix(c.Name, "/") != taskName(r.currentTask()) {
		return nil
	}
	return r
}

// findResumer returns the runner that continues r's replica after a sleep, or nil.
func (a *Agent) findResumer(r *runner) *runner {
	a.mu.Lock()
	defer a.mu.Unlock()

	for _, next := range a.runners {
		t := next.currentTask()
		if t.Files.From == r.id && next.followsSleep() && t.WantsToRun() && !cluster.Terminal(next.state()) {
			return next
		}
	}
	return nil
}

// FindLog returns the name of the container that has the log of c. It wakes nothing.
func (a *Agent) FindLog(c *container.InspectResponse) string {
	if r := a.findOwner(c); r != nil && r.followsSleep() && c.State.Status == container.StateCreated {
		return r.filesSource()
	}
	return c.ID
}

// OpenFiles returns the name of the container in which to read or write the files of c, and keeps its stack awake until
// end is called. It wakes a sleeping replica, except to read its stopped container, which has to work even if the stack
// cannot wake.
func (a *Agent) OpenFiles(
	ctx context.Context,
	c *container.InspectResponse,
	isWrite bool,
) (name string, end func(), err error) {
	r := a.findOwner(c)
	if r == nil {
		return c.ID, func() {}, nil
	}

	// The files may leave the stopped container at any moment, and a write after that would be lost.
	if isWrite && !c.State.Running {
		if next := a.findResumer(r); next != nil {
			r = next
		}
	}

	t := r.currentTask()
	isWriteLost := isWrite && t.Resumes && c.State.Status == container.StateCreated
	if cluster.Terminal(r.state()) && !isWriteLost {
		return c.ID, func() {}, nil
	}

	end, err = a.OpenSession(ctx, map[string]string{labelTaskID: t.ID})
	if err != nil {
		return "", nil, err
	}
	if t.Resumes && !c.State.Running {
		if err := r.waitForFiles(ctx); err != nil {
			end()
			return "", nil, err
		}
	}
	return taskName(t), end, nil
}

// waitForFiles waits until the task's container has started, and so has its replica's files. A session does not wait
// for a task that has already been told to start.
func (r *runner) waitForFiles(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, sleep.MaxWakeTime)
	defer cancel()

	t := r.currentTask()
	for {
		hasEnded := cluster.Terminal(r.state())
		if c, err := r.inspectByName(ctx, taskName(t)); err == nil && c.State.Status != container.StateCreated {
			return nil
		}

		if hasEnded || wait.Sleep(ctx, startPollInterval) != nil {
			return errdefs.ErrUnavailable.WithMessage("task " + t.Name() + " has not started after its sleep, so its " +
				"container lacks its files: see 'shoal status " + t.Labels[cluster.LabelStack] + "', and try again")
		}
	}
}
