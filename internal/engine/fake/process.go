package fake

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/wait"
)

// process holds the state of a container's script.
type process struct {
	log           []engine.LogLine
	changed       chan struct{} // closed and replaced when log grows or the container exits
	steps         []string      // remaining steps
	ignoreSignals bool
	timer         *time.Timer // for a timed sleep or a restart backoff
	generation    int         // incremented on each start and exit, to disarm stale timers
	input         []byte      // unread stdin
	stdinClosed   bool
}

// Start implements engine.Containers.
func (e *Engine) Start(ctx context.Context, name string) error {
	c, unlock, err := e.ledger.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()

	if c.State.Status == container.StatePaused {
		return ledger.Errorf(errdefs.ErrConflict, "cannot start a paused container, try unpause instead")
	}
	if c.Active() {
		return nil
	}

	return e.startContainer(ctx, c, false)
}

// startContainer starts c, whose lock the caller must hold. byPolicy is true for an automatic restart.
func (e *Engine) startContainer(ctx context.Context, c *ledger.Container, byPolicy bool) error {
	if err := wait.Sleep(ctx, e.StartTime); err != nil {
		return err
	}

	started := *c
	started.State = c.StartedState(time.Now(), byPolicy)

	e.mu.Lock()
	var err error
	if len(c.Files) > 0 && e.files[c.ID] == nil {
		err = ledger.FilesLostError(c)
	}

	e.nextPid++
	started.State.Pid = e.nextPid
	e.mu.Unlock()

	if err == nil {
		err = e.ledger.CheckDonors(c)
	}

	if err == nil && e.usesSandbox(c) {
		var a engine.Attachment
		var sandbox engine.Sandbox
		a, err = c.Attachment()
		if err == nil {
			sandbox, err = e.Sandboxes.Attach(ctx, c.ID, a)
		}
		if err != nil {
			err = fmt.Errorf("failed to set up container networking: %w", err)
		} else {
			started = *started.WithSandbox(sandbox)
		}

		e.ledger.ReportEndpoints(c.ID, engine.Sandbox{}, started.State.Sandbox)
	}

	if err == nil {
		err = e.volumes.Mount(ctx, c.ID, c.Mounts)
	}
	if err != nil {
		if e.usesSandbox(c) {
			_ = e.Sandboxes.Detach(ctx, c.ID) // the start error takes precedence
			e.ledger.ReportEndpoints(c.ID, started.State.Sandbox, engine.Sandbox{})
		}

		failed := *c
		if failed.State.Status == container.StateRestarting {
			failed.State.Status = container.StateExited
		}

		failed.State.Error, failed.State.ExitCode = err.Error(), 128
		if !errdefs.IsUnavailable(err) {
			e.mu.Lock()
			delete(e.files, c.ID)
			e.mu.Unlock()
		}

		e.ledger.Put(&failed)
		if c.HostConfig.AutoRemove {
			e.dropContainer(c, true)
		}

		return err
	}

	e.ledger.Put(&started, ledger.Action{Name: "start"})
	e.watchHealth(&started)

	e.mu.Lock()
	proc := e.processes[c.ID]
	if proc == nil {
		proc = &process{changed: make(chan struct{})}
		e.processes[c.ID] = proc
	}

	proc.steps = parseSteps(c.Argv())
	proc.ignoreSignals = false
	proc.input = nil
	proc.stdinClosed = !c.Config.OpenStdin
	proc.generation++
	e.mu.Unlock()

	e.runSteps(c.ID, proc, proc.generation)
	return nil
}

func (e *Engine) usesSandbox(c *ledger.Container) bool {
	return e.Sandboxes != nil && c.UsesSandbox()
}

func parseSteps(argv []string) []string {
	list := strings.Split(strings.Join(argv, " "), ";")
	for i := range list {
		list[i] = strings.TrimSpace(list[i])
	}

	known := func(s string) bool {
		verb, _, _ := strings.Cut(s, " ")
		return slices.Contains([]string{"print", "warn", "sleep", "stubborn", "exit", "oom", "cat"}, verb)
	}
	if !slices.ContainsFunc(list, known) {
		return []string{"sleep"}
	}

	return list
}

// runSteps executes a container's steps until one blocks.
func (e *Engine) runSteps(id string, proc *process, generation int) {
	e.mu.Lock()
	for proc.generation == generation {
		if len(proc.steps) == 0 {
			e.mu.Unlock()
			e.exitContainer(id, 0, false)
			return
		}

		verb, arg, _ := strings.Cut(proc.steps[0], " ")
		proc.steps = proc.steps[1:]
		switch verb {
		case "print", "warn":
			stream := map[string]string{"print": "stdout", "warn": "stderr"}[verb]
			proc.log = append(proc.log, engine.LogLine{Stream: stream, Time: time.Now(), Line: []byte(arg + "\n")})
			close(proc.changed)
			proc.changed = make(chan struct{})
		case "cat":
			if len(proc.input) > 0 {
				proc.log = append(proc.log, engine.LogLine{Stream: "stdout", Time: time.Now(), Line: proc.input})
				proc.input = nil
				close(proc.changed)
				proc.changed = make(chan struct{})
			}

			if !proc.stdinClosed {
				proc.steps = append([]string{"cat"}, proc.steps...)
				e.mu.Unlock()
				return
			}
		case "stubborn":
			proc.ignoreSignals = true
		case "sleep":
			if d, err := time.ParseDuration(arg); err == nil {
				proc.timer = time.AfterFunc(d, func() { e.runSteps(id, proc, generation) })
			}
			e.mu.Unlock()

			return
		case "oom":
			e.mu.Unlock()
			e.exitContainer(id, 137, true)
			return
		case "exit":
			code, _ := strconv.Atoi(arg)
			e.mu.Unlock()
			e.exitContainer(id, code, false)
			return
		}
	}
	e.mu.Unlock()
}

// exitContainer records a container's exit. Of concurrent calls, the first wins.
func (e *Engine) exitContainer(id string, code int, oom bool) {
	e.mu.Lock()
	proc := e.processes[id]
	c, err := e.ledger.Find(id)
	if err != nil || proc == nil || !c.Running() {
		e.mu.Unlock()
		return
	}

	proc.generation++
	if proc.timer != nil {
		proc.timer.Stop()
	}

	e.watches.Stop(id)
	exited := ledger.MarkExited(c, code, time.Now(), oom)
	delete(e.files, id)
	e.ledger.Put(exited, ledger.ExitActions(exited)...)
	close(proc.changed)
	proc.changed = make(chan struct{})
	if exited.AwaitsRestart(exited) {
		proc.timer = time.AfterFunc(exited.State.Backoff, func() { e.restartByPolicy(exited) })
	}
	e.mu.Unlock()

	_ = e.volumes.Unmount(id, c.Mounts) // an in-memory store cannot fail
	if c.State.Sandbox.NetNS != "" {
		_ = e.Sandboxes.Detach(context.Background(), id)
		e.ledger.ReportEndpoints(id, c.State.Sandbox, engine.Sandbox{})
	}

	if c.HostConfig.AutoRemove && !c.State.Keep {
		e.dropContainer(c, true)
	}
}

// restartByPolicy performs a scheduled restart, unless a user has intervened.
func (e *Engine) restartByPolicy(planned *ledger.Container) {
	c, unlock, err := e.ledger.Lock(context.Background(), planned.ID)
	if err != nil {
		return
	}
	defer unlock()
	if c.AwaitsRestart(planned) {
		_ = e.startContainer(context.Background(), c, true) // the error is stored in the container's state
	}
}

func (e *Engine) dropContainer(c *ledger.Container, volumes bool) {
	// An in-memory store cannot fail.
	_ = e.volumes.Release(context.Background(), c.ID, c.Mounts, volumes, volume.NamedSources(c.HostConfig)...)
	e.ledger.Drop(c.ID)
	e.execs.Drop(c.ID)

	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.files, c.ID)
	delete(e.trees, c.ID)
	delete(e.movedTo, c.ID)
	if proc := e.processes[c.ID]; proc != nil {
		if proc.timer != nil {
			proc.timer.Stop()
		}

		delete(e.processes, c.ID)
		proc.generation += 2 // release clients that wait for a start and an exit
		close(proc.changed)
		proc.changed = make(chan struct{})
	}
}

// stopHooks returns the ledger's hooks for stopping containers. There is nothing to persist.
func (e *Engine) stopHooks() ledger.StopHooks {
	return ledger.StopHooks{Signal: func(_ context.Context, c *ledger.Container, s unix.Signal) error {
		e.sendSignal(c, int(s))
		return nil
	}}
}

// Stop implements engine.Containers.
func (e *Engine) Stop(ctx context.Context, name string, o engine.StopOptions) error {
	return e.ledger.Stop(ctx, name, o, e.stopHooks())
}

// Restart implements engine.Lifecycle.
func (e *Engine) Restart(ctx context.Context, name string, o engine.StopOptions) error {
	return e.ledger.Restart(ctx, e, name, o)
}

// sendSignal terminates a container like a process without signal handlers, unless it has run the "stubborn" step.
func (e *Engine) sendSignal(c *ledger.Container, n int) {
	e.ledger.Report(c, "kill", map[string]string{"signal": strconv.Itoa(n)})

	e.mu.Lock()
	proc := e.processes[c.ID]
	ignored := proc != nil && proc.ignoreSignals && n != 9
	e.mu.Unlock()

	if ledger.IsStopSignal(c, unix.Signal(n)) {
		// As in the real engine, unpause the container so that it can exit. The caller may hold its lock.
		if cur, err := e.ledger.Find(c.ID); err == nil {
			if n, err := ledger.MarkUnpaused(cur); err == nil {
				e.ledger.Put(n, ledger.Action{Name: "unpause"})
			}
		}
	}

	if !ignored {
		e.exitContainer(c.ID, 128+n, false)
	}
}

// Kill implements engine.Containers.
func (e *Engine) Kill(ctx context.Context, name, signal string) error {
	return e.ledger.Kill(ctx, name, signal, e.stopHooks())
}

// Remove implements engine.Containers.
func (e *Engine) Remove(ctx context.Context, name string, force bool) error {
	return e.removeContainer(ctx, name, force, false)
}

// Purge implements engine.Containers.
func (e *Engine) Purge(ctx context.Context, name string, force bool) error {
	return e.removeContainer(ctx, name, force, true)
}

func (e *Engine) removeContainer(ctx context.Context, name string, force, volumes bool) error {
	c, unlock, err := e.ledger.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()

	if c.Active() && !force {
		return ledger.RemoveRunningError(c)
	}

	if c.Running() {
		stopped := ledger.MarkStopped(c)
		e.ledger.Put(stopped)
		e.sendSignal(stopped, 9)
	}

	if e.usesSandbox(c) {
		if err := e.Sandboxes.Detach(ctx, c.ID); err != nil {
			return err
		}
	}

	e.dropContainer(c, volumes)
	return nil
}
