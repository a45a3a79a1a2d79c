package fake

import (
	"context"
	"io"
	"strconv"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/health"
	"shoal.dev/shoal/internal/engine/ledger"
)

// ProbeHealth implements engine.HealthChecks.
func (e *Engine) ProbeHealth(
	ctx context.Context,
	name string,
	countsPass bool,
) (*container.HealthcheckResult, error) {
	c, err := e.ledger.Find(name)
	if err != nil {
		return nil, err
	}
	return e.watches.ProbeNow(ctx, c.ID, countsPass)
}

// watchHealth starts c's health check if c is running and stops it otherwise. The caller must hold c's lock.
func (e *Engine) watchHealth(c *ledger.Container) {
	healthCheck := health.FromConfig(c.Config)
	if healthCheck == nil {
		return
	}

	if c.State.Status != container.StateRunning {
		e.watches.Stop(c.ID)
		return
	}

	e.watches.Start(context.Background(), c.ID, health.Watch{
		Check:   healthCheck,
		Started: c.State.StartedAt,
		Health:  c.State.Health,
		Probe: func(ctx context.Context, out io.Writer, running func()) (int, error) {
			return e.runProbe(ctx, c, out, running)
		},
		Publish: func(ctx context.Context, h *container.Health) {
			c, unlock, err := e.ledger.Lock(ctx, c.ID)
			if err != nil {
				return
			}
			defer unlock()

			e.mu.Lock() // exitContainer takes e.mu, not the container's lock
			defer e.mu.Unlock()
			c, err = e.ledger.Find(c.ID)
			if err == nil && ctx.Err() == nil {
				n, actions := ledger.WithHealth(c, h)
				e.ledger.Put(n, actions...)
			}
		},
	})
}

// runProbe runs a health check command as a script of steps, without a shell.
func (e *Engine) runProbe(ctx context.Context, c *ledger.Container, out io.Writer, running func()) (int, error) {
	ex, err := e.execs.Add(e.ledger, c.ID, container.ExecCreateRequest{
		Cmd:          c.Config.Healthcheck.Test[1:],
		AttachStdout: true,
		AttachStderr: true,
	})
	if err != nil {
		return 0, err
	}
	defer e.execs.Forget(ex.ID)

	if _, err := e.execs.Claim(e.ledger, ex.ID); err != nil {
		return 0, err
	}

	ex.ReportStart(e.ledger)
	ex.MarkStarted(1000)
	running()
	code, err := e.runExec(ctx, ex, engine.Streams{Stdout: out, Stderr: out})
	ex.MarkExited(e.ledger, code, map[string]string{"exitCode": strconv.Itoa(code)})
	return code, err
}
