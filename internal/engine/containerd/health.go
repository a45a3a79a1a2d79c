package containerd

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/health"
	"shoal.dev/shoal/internal/engine/ledger"
)

// probeShutdownTimeout is how long the end of the daemon waits for the probes that it kills.
const probeShutdownTimeout = 5 * time.Second

// healthProbes are the health checks of an engine's containers.
type healthProbes struct {
	health.Watches
	orphaned []string // marks of those that another daemon began
}

// probesDir holds a file CONTAINER.EXEC for each probe that runs, so that another daemon finds what a killed one left.
func (c *Config) probesDir() string { return filepath.Join(c.State, "p") }

// WaitHealth implements engine.Healths.
func (e *Engine) WaitHealth(
	ctx context.Context,
	name string,
	known container.HealthStatus,
) (container.HealthStatus, error) {
	return e.ledger.WaitHealth(ctx, name, known)
}

// watchHealth begins to probe c if it has a health check and runs, and ends that if not. The caller holds its lock, or
// nobody else knows of it yet.
func (e *Engine) watchHealth(c *ledger.Container) {
	check := health.Of(c.Config)
	if check == nil {
		return
	}

	if c.State.Status != container.StateRunning {
		e.probes.Stop(c.ID)
		return
	}

	h := c.State.Health
	if h == nil { // it was started before there were health checks
		h = check.Begin(nil)
	}

	e.probes.Start(e.runCtx, c.ID, health.Watch{
		Check:   check,
		Started: c.State.StartedAt,
		Health:  h,
		Probe: func(ctx context.Context, out io.Writer, running func()) (int, error) {
			return e.runProbe(ctx, c.ID, check, out, running)
		},
		Publish: func(ctx context.Context, h *container.Health) { e.publishHealth(ctx, c.ID, h) },
	})
}

// publishHealth takes down what a probe found. Only changes of the status become durable at once: the log alone is not
// worth a write each time.
func (e *Engine) publishHealth(ctx context.Context, id string, h *container.Health) {
	c, unlock, err := e.ledger.Lock(ctx, id)
	if err != nil {
		return
	}
	defer unlock()

	if ctx.Err() != nil { // it was paused or has ended, which is done with the lock held
		return
	}

	updated, actions := ledger.Probed(c, h)
	if len(actions) > 0 {
		if err := e.saveRecord(e.withNamespace(ctx), updated, nil); err != nil && ctx.Err() == nil {
			e.cfg.Log.Warn("cannot record the health of a container", "container", id, "error", err)
		}
	}

	e.ledger.Put(updated, actions...)
}

// runProbe runs a health check's command in a container; see health.Probe.
func (e *Engine) runProbe(
	ctx context.Context,
	id string,
	check *health.Check,
	out io.Writer,
	running func(),
) (int, error) {
	ex, err := e.execs.Add(e.ledger, id, container.ExecCreateRequest{
		Cmd:          check.Command,
		AttachStdout: true,
		AttachStderr: true,
	})
	if err != nil {
		return 0, err
	}
	defer e.execs.Forget(ex.ID)

	if _, err := e.execs.Begin(e.ledger, ex.ID); err != nil {
		return 0, err
	}

	ex.Begun(e.ledger)
	marker := filepath.Join(e.cfg.probesDir(), id+"."+ex.ID)
	if err := os.WriteFile(marker, nil, 0o600); err != nil {
		return 0, err
	}
	defer func() {
		if ex.Ended() {
			_ = os.Remove(marker)
		}
	}()

	// A start that has begun is not cut off, or nobody would know what became of it.
	runCtx := e.withNamespace(e.runCtx)
	p, err := e.launchExec(runCtx, ex, engine.ExecStart{}, engine.Streams{Stdout: out, Stderr: out})
	if err != nil {
		err = execError(err)
		ex.Failed(execExitCode(err))
		return 0, err
	}

	running()
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		e.watchExec(runCtx, ex, p)
	}()

	select {
	case <-exited:
	case <-ctx.Done():
		p.detachClient()
		e.killProbe(id, ex.ID, ex.Inspect().Pid)
		<-exited
	}

	if code := ex.Inspect().ExitCode; code != nil {
		return *code, nil
	}

	return 0, fmt.Errorf("health check of container %s: nobody knows how it ended", id[:12])
}

// killProbe kills what a probe started. Its first process leads a session, which those that it made are in unless they
// left it on purpose.
func (e *Engine) killProbe(id, execID string, pid int) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(e.withNamespace(e.runCtx)), cleanupTimeout)
	defer cancel()

	const rounds = 3 // while it forks
	for range rounds {
		r, err := e.tasks.ListPids(ctx, &tasks.ListPidsRequest{ContainerID: id})
		if err != nil {
			break
		}

		found := false
		for _, p := range r.Processes {
			if sid, err := unix.Getsid(int(p.Pid)); err == nil && sid == pid {
				found = unix.Kill(int(p.Pid), unix.SIGKILL) == nil || found
			}
		}

		if !found {
			break
		}
	}

	// Once more for a container whose processes cannot be listed; a process that has ended is no error.
	_, _ = e.tasks.Kill(ctx, &tasks.KillRequest{ContainerID: id, ExecID: execID, Signal: uint32(unix.SIGKILL)})
}

// resumeHealth goes on with the health checks of containers that ran when the daemon started.
func (e *Engine) resumeHealth() error {
	list, err := os.ReadDir(e.cfg.probesDir())
	if err != nil {
		return err
	}

	for _, d := range list {
		e.probes.orphaned = append(e.probes.orphaned, d.Name())
	}

	for _, c := range e.ledger.All() {
		e.watchHealth(c)
	}

	return nil
}

// killOrphanedProbes kills the probes that another daemon began: nobody hears them any more, and their time-out is gone.
func (e *Engine) killOrphanedProbes(ctx context.Context) {
	for _, name := range e.probes.orphaned {
		id, execID, ok := strings.Cut(name, ".")
		if !ok || ctx.Err() != nil {
			continue
		}

		if r := e.findProbe(ctx, id, execID); r != nil && r.Process.GetPid() != 0 {
			e.killProbe(id, execID, int(r.Process.Pid))
			dctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
			_, _ = e.tasks.Wait(dctx, &tasks.WaitRequest{ContainerID: id, ExecID: execID})
			_, _ = e.tasks.DeleteProcess(dctx, &tasks.DeleteProcessRequest{ContainerID: id, ExecID: execID})
			cancel()
		}

		_ = os.Remove(filepath.Join(e.cfg.probesDir(), name))
	}
}

// maxProbeLookups and oldProbeAgain bound how long a probe of another daemon is looked for: its shim may be busy.
const (
	maxProbeLookups     = 20
	probeLookupInterval = 100 * time.Millisecond
)

// findProbe returns what the shim says of a probe, or nil if it knows none.
func (e *Engine) findProbe(ctx context.Context, id, execID string) *tasks.GetResponse {
	for range maxProbeLookups {
		r, err := e.tasks.Get(ctx, &tasks.GetRequest{ContainerID: id, ExecID: execID})
		if err == nil {
			return r
		}

		select {
		case <-ctx.Done():
			return nil
		case <-time.After(probeLookupInterval):
		}
	}

	return nil
}
