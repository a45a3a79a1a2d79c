package agent

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/wait"
)

// A one-off command belongs to its client. It starts once the client has attached, so that no output is lost, and
// ends when the client falls silent. The node decides both, so neither needs a leader.

var errClientGone = fmt.Errorf("its client has been gone for %v", cluster.ClientTimeout)

// commandClient is what a runner knows of the client of a one-off command.
type commandClient struct {
	heard        chan struct{} // signals a heartbeat of the client; capacity 1
	attached     chan struct{} // closed by markAttached
	markAttached func()
}

// newCommandClient returns nil unless t is a one-off command.
func newCommandClient(t *cluster.Task) *commandClient {
	if !t.IsOneOff() {
		return nil
	}

	c := &commandClient{heard: make(chan struct{}, 1), attached: make(chan struct{})}
	c.markAttached = sync.OnceFunc(func() { close(c.attached) })
	return c
}

// KeepCommand notes that the client of a one-off command is there, and whether it has attached to the container.
func (a *Agent) KeepCommand(task string, attached bool) error {
	r := a.findRunner(task)
	if r == nil || r.client == nil {
		return errdefs.ErrNotFound.WithMessage("this node has no one-off command " + task)
	}

	if attached {
		r.client.markAttached()
	}

	wait.Wake(r.client.heard)
	return nil
}

// executeForClient is [runner.execute], but stops a one-off command whose client is gone.
func (r *runner) executeForClient(ctx, taskCtx context.Context) error {
	if r.client == nil {
		return r.execute(ctx, taskCtx)
	}

	taskCtx, cancel := context.WithCancelCause(taskCtx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel(nil)
	watcher.Go(func() { cancel(r.client.waitForSilence(taskCtx)) })

	err := r.execute(ctx, taskCtx)
	if errors.Is(err, errClientGone) && r.containerID != "" {
		r.stopContainer(ctx, r.gracePeriod())
	}
	return err
}

// waitForSilence returns errClientGone, or nil if ctx is done first.
func (c *commandClient) waitForSilence(ctx context.Context) error {
	for {
		select {
		case <-c.heard:
		case <-time.After(cluster.ClientTimeout):
			return errClientGone
		case <-ctx.Done():
			return nil
		}
	}
}

// waitForClient blocks a one-off command until its client has attached.
func (r *runner) waitForClient(taskCtx context.Context) error {
	if r.client == nil {
		return nil
	}

	select {
	case <-r.client.attached:
		return nil
	case <-taskCtx.Done():
		return context.Cause(taskCtx)
	}
}

// fitToClient gives the container of a one-off command its client's terminal size, and the end of its input.
func fitToClient(t *cluster.Task, spec *engine.Spec) {
	if t.IsOneOff() {
		spec.Config.StdinOnce = spec.Config.OpenStdin
		spec.HostConfig.ConsoleSize = [2]uint{uint(t.Side.ConsoleSize[0]), uint(t.Side.ConsoleSize[1])}
	}
}
