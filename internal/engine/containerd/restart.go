package containerd

import (
	"context"

	"github.com/containerd/errdefs"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/wait"
)

// maxConcurrentResumes limits parallel container starts at daemon startup.
const maxConcurrentResumes = 4

// resumeContainers applies restart policies at daemon startup, and removes --rm containers that exited while the
// daemon was down.
func (e *Engine) resumeContainers(ctx context.Context, g *errgroup.Group) {
	slots := make(chan struct{}, maxConcurrentResumes)
	all := e.ledger.All()
	started := map[string]chan struct{}{} // closed after a container's start attempt
	for _, c := range all {
		if c.StartsWithDaemon() {
			started[c.ID] = make(chan struct{})
		}
	}

	for _, c := range all {
		switch {
		case c.HostConfig.AutoRemove && !c.Active() && !c.State.FinishedAt.IsZero():
			g.Go(func() error { e.autoRemove(ctx, c.ID); return nil })
		case c.StartsWithDaemon():
			g.Go(func() error {
				defer close(started[c.ID])

				for _, id := range ledger.Donors(c) { // wait for the containers that c joins or links to
					if donorStarted := started[id]; donorStarted != nil && id != c.ID {
						select {
						case <-donorStarted:
						case <-ctx.Done():
							return nil
						}
					}
				}

				slots <- struct{}{}
				defer func() { <-slots }()

				if err := e.Start(ctx, c.ID); err != nil && ctx.Err() == nil && !errdefs.IsNotFound(err) {
					e.cfg.Log.Warn("cannot start a container with the daemon", "container", c.ID, "error", err)
				}

				return nil
			})
		case c.AwaitsRestart(c): // c was in its restart backoff when the daemon stopped
			g.Go(func() error { e.restartByPolicy(ctx, c.ID); return nil })
		}
	}
}

// restartByPolicy restarts an exited container after its backoff, if its restart policy calls for that and no user
// has started or stopped it meanwhile.
func (e *Engine) restartByPolicy(ctx context.Context, id string) {
	planned, err := e.ledger.Find(id)
	if err != nil || !planned.AwaitsRestart(planned) {
		return
	}

	if wait.Sleep(ctx, planned.State.Backoff) != nil {
		return
	}

	c, unlock, err := e.ledger.Lock(ctx, id)
	if err != nil {
		return
	}

	if !c.AwaitsRestart(planned) {
		unlock()
		return
	}

	err = e.startLocked(ctx, c, true)
	unlock()
	if err == nil {
		e.updateLinkedHosts(ctx, id)
	} else if ctx.Err() == nil {
		e.cfg.Log.Warn("cannot restart a container", "container", id, "error", err)
	}
}

func (e *Engine) autoRemove(ctx context.Context, id string) {
	if err := e.Purge(ctx, id, true); err != nil && !errdefs.IsNotFound(err) {
		e.cfg.Log.Warn("cannot auto-remove a container", "container", id, "error", err)
	}
}

// Restart implements engine.Lifecycle.
func (e *Engine) Restart(ctx context.Context, name string, o engine.StopOptions) error {
	return e.ledger.Restart(ctx, e, name, o)
}
