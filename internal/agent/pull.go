package agent

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/jsonstream"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
)

const (
	// pullTimeout bounds the pull of one image.
	pullTimeout = time.Hour
	// registryTimeout is how long a task waits for the registry's first response if the node has a copy of the image.
	registryTimeout = 1500 * time.Millisecond
)

var errRegistrySilent = fmt.Errorf("the registry did not respond within %s", registryTimeout)

// imagePull is a pull that concurrent tasks share. It continues when they stop waiting for it.
type imagePull struct {
	responded chan struct{} // closed once the registry has resolved the image's name
	done      chan struct{} // closed once err is set
	err       error
}

// ensureImage pulls the task's image, unless it is pinned by digest and already present. As in Docker, a failed pull
// is an error only if the node has no copy of the image.
func (r *runner) ensureImage(taskCtx context.Context, t *cluster.Task) error {
	ref := t.Spec.ContainerSpec.Image
	if strings.Contains(ref, "@sha256:") && r.agent.hasImage(taskCtx, ref) {
		return nil
	}

	pull := r.agent.startPull(t)
	r.pullErr = pull.wait(taskCtx, func() bool { return r.agent.hasImage(taskCtx, ref) })
	usable := r.pullErr == nil || r.agent.hasImage(taskCtx, ref)
	if err := context.Cause(taskCtx); err != nil || usable {
		return err
	}

	return &dockerError{fmt.Sprintf("No such image: %s: %s", ref, r.pullErr), r.pullErr}
}

func (a *Agent) hasImage(ctx context.Context, ref string) bool {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()

	_, err := a.cfg.Engine.InspectImage(ctx, ref, nil)
	return err == nil
}

// startPull starts pulling the task's image, or returns the pull in progress. Only tasks with the same credentials
// share a pull, since different credentials may grant different access.
func (a *Agent) startPull(t *cluster.Task) *imagePull {
	ref := t.Spec.ContainerSpec.Image
	auth, authKey := a.files.registryAuth(t)
	key := ref + " " + authKey

	a.mu.Lock()
	defer a.mu.Unlock()

	if pull := a.pulls[key]; pull != nil {
		return pull
	}

	pull := &imagePull{responded: make(chan struct{}), done: make(chan struct{})}
	a.pulls[key] = pull
	go func() {
		ctx, cancel := context.WithTimeout(a.runCtx, pullTimeout)
		defer cancel()

		responded := sync.OnceFunc(func() { close(pull.responded) })
		pull.err = a.cfg.Engine.Pull(ctx, ref, engine.PullOptions{Auth: auth}, func(jsonstream.Message) { responded() })
		if pull.err != nil && a.runCtx.Err() == nil {
			a.log.Warn("cannot pull the image", "image", ref, "error", pull.err)
		}

		a.mu.Lock()
		delete(a.pulls, key)
		a.mu.Unlock()
		close(pull.done)
	}()

	return pull
}

// wait returns the pull's result. It gives up early on a silent registry if hasCopy returns true. The download of a
// newer image is always waited for.
func (p *imagePull) wait(ctx context.Context, hasCopy func() bool) error {
	select {
	case <-time.After(registryTimeout):
		if hasCopy() {
			return errRegistrySilent
		}
	case <-p.responded:
	case <-p.done:
	case <-ctx.Done():
	}

	select {
	case <-p.done:
		return p.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// startedMessage returns the status message of a running task.
func (r *runner) startedMessage() string {
	if r.pullErr != nil {
		return "started from the node's copy of the image, because the pull failed: " + r.pullErr.Error()
	}
	return "started"
}
