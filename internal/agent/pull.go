package agent

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/registryauth"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link/protocol"
)

const (
	// pullTimeout bounds the pull of one image.
	pullTimeout = time.Hour
	// registryTimeout is how long a task waits for the registry's first response if the node has a copy of the image.
	registryTimeout = 1500 * time.Millisecond
	// minFetchBackoff and maxFetchBackoff bound the delay before a task asks again for one of the swarm's images.
	minFetchBackoff = 250 * time.Millisecond
	maxFetchBackoff = 5 * time.Second
)

var errRegistrySilent = fmt.Errorf("the registry did not respond within %s", registryTimeout)

// imagePull is a pull that concurrent tasks share. It continues when they stop waiting for it.
type imagePull struct {
	ref       string
	responded atomic.Bool   // set once the registry has resolved the image's name
	done      chan struct{} // closed once err is set
	err       error
}

// Peers knows the images of other nodes; see [engine.Peers].
type Peers interface {
	Find(ctx context.Context, ref, service string) (engine.ImageContent, error)
	// Prove shows in the background that the service may pull a pinned image, unless the leader knows that.
	Prove(ref, service string, logins []registryauth.Login)
}

// ensureImage gets the task's image, and returns the name under which the node has it.
//
// A pinned image that is present needs nothing. A tag is tried at the registry, then among the node's own images, and
// then in the swarm. So, as in Docker, a failed pull is an error only if there is no copy.
func (r *runner) ensureImage(taskCtx context.Context, t *cluster.Task) (string, error) {
	a, image := r.agent, r.agent.files.imageOf(t)
	ref, isPinned := image.Ref, strings.Contains(image.Ref, "@sha256:")
	if cluster.IsSwarmImage(ref) {
		return ref, r.waitForSwarmImage(taskCtx, ref)
	}

	if isPinned && a.checkImage(taskCtx, ref) == nil {
		if a.cfg.Peers != nil {
			a.cfg.Peers.Prove(ref, image.Service, loginsOf(image))
		}
		return ref, nil
	}

	hasCopy := func() bool {
		return a.checkImage(taskCtx, ref) == nil ||
			!isPinned && a.findSwarmCopy(taskCtx, image, errRegistrySilent) != ""
	}
	r.pullErr = a.waitForPull(taskCtx, a.startPull(image), hasCopy)

	// An engine that fails to respond may still have a copy. Creating the container will show.
	missing := r.pullErr != nil && errdefs.IsNotFound(a.checkImage(taskCtx, ref))
	if err := context.Cause(taskCtx); err != nil || !missing {
		return ref, err
	}
	if isPinned {
		return ref, r.pullErr
	}

	return r.fetchSwarmCopy(taskCtx, image)
}

// fetchSwarmCopy gets what the swarm has for a tag whose pull has failed. It returns a pinned name, so that the copy
// never passes for the node's own tag.
func (r *runner) fetchSwarmCopy(taskCtx context.Context, image protocol.Image) (string, error) {
	image.Ref = r.agent.findSwarmCopy(taskCtx, image, r.pullErr)
	switch {
	case image.Ref == "":
		return "", cmp.Or(context.Cause(taskCtx), r.pullErr)
	case cluster.IsSwarmImage(image.Ref):
		r.pullErr = nil // it is in no registry
		return image.Ref, r.waitForSwarmImage(taskCtx, image.Ref)
	}

	return image.Ref, r.agent.FetchImage(taskCtx, image)
}

// findSwarmCopy returns the pinned name of the image that stands in for a tag after pullErr, or "". What the registry
// said earlier counts only if it cannot be reached, not if it refuses or is slow.
func (a *Agent) findSwarmCopy(ctx context.Context, image protocol.Image, pullErr error) string {
	if a.cfg.Peers == nil {
		return ""
	}

	found, err := a.cfg.Peers.Find(ctx, image.Ref, image.Service)
	if err != nil || !cluster.IsSwarmImage(found.Ref) && !errdefs.IsUnavailable(pullErr) {
		return ""
	}
	return found.Ref
}

// waitForSwarmImage gets an image below [cluster.SwarmImageHost]. While no node can give it, the task waits and its
// status shows why: a task on another node would fare no better.
func (r *runner) waitForSwarmImage(ctx context.Context, ref string) error {
	image := protocol.Image{Ref: ref}
	reported := ""
	backoff := wait.NewBackoff(minFetchBackoff, maxFetchBackoff)
	for {
		var err error
		if cluster.SwarmImageID(ref) != "" {
			err = r.agent.FetchImage(ctx, image)
		} else { // the tag may have moved
			err = r.agent.waitForPull(ctx, r.agent.startPull(image), nil)
		}

		switch {
		case errdefs.IsNotFound(err) && r.agent.checkImage(ctx, ref) == nil:
			return nil // the node's own tag
		case !errdefs.IsUnavailable(err):
			return err
		case err.Error() != reported:
			reported = err.Error()
			r.report(swarm.TaskStatePreparing, "preparing", "waiting: "+reported, nil)
		}

		if err := wait.Sleep(ctx, backoff.NextBackOff()); err != nil {
			return err
		}
	}
}

// FetchImage pulls an image for a task that is yet to come, unless the node has it. Like that task, it takes the
// swarm's copy of a tag that cannot be pulled.
func (a *Agent) FetchImage(ctx context.Context, image protocol.Image) error {
	if a.checkImage(ctx, image.Ref) == nil {
		return nil
	}

	err := a.waitForPull(ctx, a.startPull(image), nil)
	if err == nil || strings.Contains(image.Ref, "@") {
		return err
	}

	image.Ref = a.findSwarmCopy(ctx, image, err)
	if image.Ref == "" {
		return err
	}
	return a.FetchImage(ctx, image)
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
	key := ref + " " + image.Auth + " " + image.SwarmAuth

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
		pull.err = a.tryLogins(ctx, image, func(auth *registry.AuthConfig) error {
			return a.cfg.Engine.Pull(ctx, ref, engine.PullOptions{Auth: auth, Service: image.Service}, onProgress)
		})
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

// waitForPull returns the pull's result. It gives up early on a silent registry if hasCopy, which may be nil, reports
// true. The download of a newer image is always waited for.
func (a *Agent) waitForPull(ctx context.Context, p *imagePull, hasCopy func() bool) error {
	select {
	case <-time.After(registryTimeout):
		if hasCopy != nil && !a.isDownloading(p.ref) && hasCopy() {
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
