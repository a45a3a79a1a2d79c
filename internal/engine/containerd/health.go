package containerd

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/health"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/wait"
)

// probeShutdownTimeout is how long shutdown waits for killed health probes.
const probeShutdownTimeout = 5 * time.Second

// healthProbes tracks the health checks of all containers.
type healthProbes struct {
	health.Watches
	orphaned []string // marker files left by the previous daemon
}

// probesDir returns the directory with a marker file, CONTAINER.EXEC, for each running probe. The markers let the
// next daemon find the probes after a crash.
func (c *Config) probesDir() string { return filepath.Join(c.State, "p") }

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
	return e.probes.ProbeNow(ctx, c.ID, countsPass)
}

// watchHealth starts c's health checks if it is running, and stops them otherwise. The caller holds c's lock, unless
// the engine is still opening.
func (e *Engine) watchHealth(c *ledger.Container) {
	check := health.FromConfig(c.Config)
	if check == nil {
		return
	}

	if c.State.Status != container.StateRunning {
		e.probes.Stop(c.ID)
		return
	}

	h := c.State.Health
	if h == nil { // started by a daemon version without health checks
		h = check.InitialHealth(nil)
	}

	var mainProcess atomic.Pointer[specs.Process] // each start of the container gets a new watch
	e.probes.Start(e.runCtx, c.ID, health.Watch{
		Check:   check,
		Started: c.State.StartedAt,
		Health:  h,
		Probe: func(ctx context.Context, out io.Writer, running func()) (int, error) {
			e.waitForLeases(ctx, c)
			launch := execLaunch{streams: engine.Streams{Stdout: out}, mergeOutput: true, mainProcess: &mainProcess}
			return e.runProbe(ctx, c.ID, check, launch, running)
		},
		Publish: func(ctx context.Context, h *container.Health) { e.publishHealth(ctx, c.ID, h) },
	})
}

// publishHealth records a probe's result. Only a status change is saved to disk at once; a new log entry is not worth
// a write.
func (e *Engine) publishHealth(ctx context.Context, id string, h *container.Health) {
	c, unlock, err := e.ledger.Lock(ctx, id)
	if err != nil {
		return
	}
	defer unlock()

	if ctx.Err() != nil { // pause and exit cancel ctx while holding the lock
		return
	}

	updated, actions := ledger.WithHealth(c, h)
	if len(actions) > 0 {
		if err := e.saveRecord(e.withNamespace(ctx), updated, nil); err != nil && ctx.Err() == nil {
			e.cfg.Log.Warn("cannot record the health of a container", "container", id, "error", err)
		}
	}

	e.ledger.Put(updated, actions...)
}

// runProbe runs a health check's command in a container; see [health.Probe].
func (e *Engine) runProbe(
	ctx context.Context,
	id string,
	check *health.Check,
	launch execLaunch,
	onStarted func(),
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

	if _, err := e.execs.Claim(e.ledger, ex.ID); err != nil {
		return 0, err
	}

	ex.ReportStart(e.ledger)
	marker := filepath.Join(e.cfg.probesDir(), id+"."+ex.ID)
	if err := os.WriteFile(marker, nil, 0o600); err != nil {
		return 0, err
	}
	defer func() {
		if ex.Finished() {
			_ = os.Remove(marker)
		}
	}()

	// Do not cancel a launch halfway, which would leave the process in an unknown state.
	runCtx := e.withNamespace(e.runCtx)
	p, err := e.launchExec(runCtx, ex, launch)
	if err != nil {
		err = execError(ex, err)
		ex.MarkFailed(execExitCode(err))
		return 0, err
	}

	onStarted()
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

	return 0, fmt.Errorf("health check of container %s: exit code unknown", id[:12])
}

// killProbe kills a probe and its descendants. The probe has a session of its own, so this finds all that have not
// called setsid.
func (e *Engine) killProbe(id, execID string, pid int) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(e.withNamespace(e.runCtx)), cleanupTimeout)
	defer cancel()

	session, err := unix.Getsid(pid) // with crun, the probe is not its leader
	if err != nil {
		session = pid
	}

	const rounds = 3 // the probe may still be forking
	for range rounds {
		members, err := e.tasks.Pids(ctx, id)
		if err != nil {
			break
		}

		found := false
		for _, member := range members {
			if sid, err := unix.Getsid(member); err == nil && sid == session {
				if err := unix.Kill(member, unix.SIGKILL); err == nil {
					found = true
				}
			}
		}

		if !found {
			break
		}
	}

	// Kill the probe itself in case Pids failed. This fails harmlessly if the probe has exited.
	_ = e.tasks.Kill(ctx, id, execID, unix.SIGKILL)
}

// resumeHealth restarts the health checks of running containers at startup and collects the markers of orphaned
// probes.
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

// killOrphanedProbes kills the previous daemon's probes, which have lost both their reader and their timeout.
func (e *Engine) killOrphanedProbes(ctx context.Context) {
	for _, name := range e.probes.orphaned {
		id, execID, ok := strings.Cut(name, ".")
		if !ok || ctx.Err() != nil {
			continue
		}

		if pid := e.findProbe(ctx, id, execID); pid != 0 {
			e.killProbe(id, execID, pid)
			cleanupCtx, cancel := context.WithTimeout(ctx, cleanupTimeout)
			_, _ = e.tasks.Wait(cleanupCtx, id, execID)
			_ = e.tasks.DeleteExec(cleanupCtx, id, execID)
			cancel()
		}

		_ = os.Remove(filepath.Join(e.cfg.probesDir(), name))
	}
}

// The lookup of an orphaned probe is retried, because its shim may be busy.
const (
	maxProbeLookups     = 20
	probeLookupInterval = 100 * time.Millisecond
)

// findProbe returns the PID of a probe, or 0 if the shim does not know it.
func (e *Engine) findProbe(ctx context.Context, id, execID string) int {
	for range maxProbeLookups {
		state, err := e.tasks.State(ctx, id, execID)
		if err == nil {
			return int(state.Pid)
		}

		if wait.Sleep(ctx, probeLookupInterval) != nil {
			return 0
		}
	}

	return 0
}
