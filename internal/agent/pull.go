package agent

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/jsonstream"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/link/protocol"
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
	ref       string
	responded atomic.Bool   // set once the registry has resolved the image's name
	done      chan struct{} // closed once err is set
	err       error
}

// ensureImage pulls the task's image, unless it is pinned by digest and already present. As in Docker, a failed pull
// is an error only if the node has no copy of the image.
func (r *runner) ensureImage(taskCtx context.Context, t *cluster.Task) error {
	ref := t.Spec.ContainerSpec.Image
	if strings.Contains(ref, "@sha256:") && r.agent.checkImage(taskCtx, ref) == nil {
		return nil
	}

	r.pullErr = r.agent.waitForPull(taskCtx, r.agent.startPull(r.agent.files.imageOf(t)))

	// An engine that fails to respond may still have a copy. Creating the container will show.
	missing := r.pullErr != nil && errdefs.IsNotFound(r.agent.checkImage(taskCtx, ref))
	if err := context.Cause(taskCtx); err != nil || !missing {
		return err
	}

	return r.pullErr
}

// FetchImage pulls an image for a task that is yet to come, unless the node has it.
func (a *Agent) FetchImage(ctx context.Context, image protocol.Image) error {
	if a.checkImage(ctx, image.Ref) == nil {
		return nil
	}
	return a.waitForPull(ctx, a.startPull(image))
}

// checkImage returns nil if the node has the image.
func (a *Agent) checkImage(ctx context.Context, ref string) error {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()

	_, err := a.cfg.Engine.InspectImage(ctx, ref, nil)
	return err
}

// startPull starts pulling an image, or returns the pull in progress. Only tasks with the same credentials
// share a pull, since different credentials may grant different access.
func (a *Agent) startPull(image protocol.Image) *imagePull {
	ref := image.Ref
	key := ref + " " + image.Auth

	a.mu.Lock()
	defer a.mu.Unlock()

	if pull := a.pulls[key]; pull != nil {
		return pull
	}

	pull := &imagePull{ref: ref, done: make(chan struct{})}
	a.pulls[key] = pull
	go func() {
		ctx, cancel := context.WithTimeout(a.runCtx, pullTimeout)
		defer cancel()

		onProgress := func(jsonstream.Message) { pull.responded.Store(true) }
		pull.err = a.cfg.Engine.Pull(ctx, ref, engine.PullOptions{Auth: decodeAuth(image.Auth)}, onProgress)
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

// isDownloading reports whether the registry has responded to any pull of the image that is in progress. The engine
// runs them one at a time, so the others are silent meanwhile.
func (a *Agent) isDownloading(ref string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()

	for _, pull := range a.pulls {
		if pull.ref == ref && pull.responded.Load() {
			return true
		}
	}

	return false
}

// waitForPull returns the pull's result. It gives up early on a silent registry if the node has a copy of the image.
// The download of a newer image is always waited for.
func (a *Agent) waitForPull(ctx context.Context, p *imagePull) error {
	select {
	case <-time.After(registryTimeout):
		if !a.isDownloading(p.ref) && a.checkImage(ctx, p.ref) == nil {
			return errRegistrySilent
		}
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
