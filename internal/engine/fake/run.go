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
)

// process holds the state of a container's script.
type run struct {
	log      []engine.LogLine
	grown    chan struct{} // closed and replaced when log grows or the container exits
	steps    []string      // remaining steps
	stubborn bool
	timer    *time.Timer // for a timed sleep or a restart backoff
	begin    int         // incremented on each start and exit, to disarm stale timers
	input    []byte      // unread stdin
	noInput  bool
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

	return e.start(ctx, c, false)
}

// startContainer starts c, whose lock the caller must hold. byPolicy is true for an automatic restart.
func (e *Engine) start(ctx context.Context, c *ledger.Container, byPolicy bool) error {
	if err := pause(ctx, e.StartTime); err != nil {
		return err
	}

	n := *c
	n.State = c.Started(time.Now(), byPolicy)

	e.mu.Lock()
	err := e.failStarts
	if err == nil && len(c.Files) > 0 && e.files[c.ID] == nil {
		err = ledger.FilesGone(c)
	}

	e.nextPid++
	n.State.Pid = e.nextPid
	e.mu.Unlock()

	if err == nil {
		err = e.ledger.CanJoin(c)
	}

	if err == nil && e.usesSandbox(c) {
		var a engine.Attachment
		var sandbox engine.Sandbox
		if a, err = c.Attachment(); err == nil {
			sandbox, err = e.Sandboxes.Attach(ctx, c.ID, a)
		}
		if err != nil {
			err = fmt.Errorf("failed to set up container networking: %w", err)
		} else {
			n = *n.Placed(sandbox)
		}

		e.ledger.ReportEndpoints(c.ID, engine.Sandbox{}, n.State.Sandbox)
	}

	if err == nil {
		err = e.volumes.Mount(ctx, c.ID, c.Mounts)
	}
	if err != nil {
		if e.usesSandbox(c) {
			_ = e.Sandboxes.Detach(ctx, c.ID) // the start error takes precedence
			e.ledger.ReportEndpoints(c.ID, n.State.Sandbox, engine.Sandbox{})
		}

		f := *c
		if f.State.Status == container.StateRestarting {
			f.State.Status = container.StateExited
		}

		f.State.Error, f.State.ExitCode = err.Error(), 128
		if !errdefs.IsUnavailable(err) {
			e.mu.Lock()
			delete(e.files, c.ID)
			e.mu.Unlock()
		}

		e.ledger.Put(&f)
		if c.HostConfig.AutoRemove {
			e.drop(c, true)
		}

		return err
	}

	e.ledger.Put(&n, ledger.Action{Name: "start"})
	e.watchHealth(&n)

	e.mu.Lock()
	r := e.runs[c.ID]
	if r == nil {
		r = &run{grown: make(chan struct{})}
		e.runs[c.ID] = r
	}

	r.steps = steps(c.Argv())
	r.stubborn = false
	r.input = nil
	r.noInput = !c.Config.OpenStdin
	r.begin++
	e.mu.Unlock()

	e.advance(c.ID, r, r.begin)
	return nil
}

func (e *Engine) usesSandbox(c *ledger.Container) bool {
	return e.Sandboxes != nil && c.UsesSandbox()
}

// sleepContext waits until d has passed or ctx is done.
func pause(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return ctx.Err()
	}

	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func steps(argv []string) []string {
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
func (e *Engine) advance(id string, r *run, begin int) {
	e.mu.Lock()
	for r.begin == begin {
		if len(r.steps) == 0 {
			e.mu.Unlock()
			e.end(id, 0, false)
			return
		}

		verb, arg, _ := strings.Cut(r.steps[0], " ")
		r.steps = r.steps[1:]
		switch verb {
		case "print", "warn":
			stream := map[string]string{"print": "stdout", "warn": "stderr"}[verb]
			r.log = append(r.log, engine.LogLine{Stream: stream, Time: time.Now(), Line: []byte(arg + "\n")})
			close(r.grown)
			r.grown = make(chan struct{})
		case "cat":
			if len(r.input) > 0 {
				r.log = append(r.log, engine.LogLine{Stream: "stdout", Time: time.Now(), Line: r.input})
				r.input = nil
				close(r.grown)
				r.grown = make(chan struct{})
			}

			if !r.noInput {
				r.steps = append([]string{"cat"}, r.steps...)
				e.mu.Unlock()
				return
			}
		case "stubborn":
			r.stubborn = true
		case "sleep":
			if d, err := time.ParseDuration(arg); err == nil {
				r.timer = time.AfterFunc(d, func() { e.advance(id, r, begin) })
			}
			e.mu.Unlock()

			return
		case "oom":
			e.mu.Unlock()
			e.end(id, 137, true)
			return
		case "exit":
			code, _ := strconv.Atoi(arg)
			e.mu.Unlock()
			e.end(id, code, false)
			return
		}
	}
	e.mu.Unlock()
}

// exitContainer records a container's exit. Of concurrent calls, the first wins.
func (e *Engine) end(id string, code int, oom bool) {
	e.mu.Lock()
	r := e.runs[id]
	c, err := e.ledger.Find(id)
	if err != nil || r == nil || !c.Running() {
		e.mu.Unlock()
		return
	}

	r.begin++
	if r.timer != nil {
		r.timer.Stop()
	}

	e.watches.Stop(id)
	n := ledger.Ended(c, code, time.Now(), oom)
	delete(e.files, id)
	e.ledger.Put(n, ledger.EndActions(n)...)
	close(r.grown)
	r.grown = make(chan struct{})
	if n.Again(n) {
		r.timer = time.AfterFunc(n.State.Backoff, func() { e.again(n) })
	}
	e.mu.Unlock()

	_ = e.volumes.Unmount(id, c.Mounts) // an in-memory store cannot fail
	if c.State.Sandbox.NetNS != "" {
		_ = e.Sandboxes.Detach(context.Background(), id)
		e.ledger.ReportEndpoints(id, c.State.Sandbox, engine.Sandbox{})
	}

	if c.HostConfig.AutoRemove && !c.State.Keep {
		e.drop(c, true)
	}
}

// restartByPolicy performs a scheduled restart, unless a user has intervened.
func (e *Engine) again(planned *ledger.Container) {
	c, unlock, err := e.ledger.Lock(context.Background(), planned.ID)
	if err != nil {
		return
	}
	defer unlock()
	if c.Again(planned) {
		_ = e.start(context.Background(), c, true) // the error is stored in the container's state
	}
}

func (e *Engine) drop(c *ledger.Container, volumes bool) {
	// An in-memory store cannot fail.
	_ = e.volumes.Release(context.Background(), c.ID, c.Mounts, volumes, volume.Named(c.HostConfig)...)
	e.ledger.Drop(c.ID)
	e.execs.Drop(c.ID)

	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.files, c.ID)
	delete(e.trees, c.ID)
	if r := e.runs[c.ID]; r != nil {
		if r.timer != nil {
			r.timer.Stop()
		}

		delete(e.runs, c.ID)
		r.begin += 2 // release clients that wait for a start and an exit
		close(r.grown)
		r.grown = make(chan struct{})
	}
}

// stopHooks returns the ledger's hooks for stopping containers. There is nothing to persist.
func (e *Engine) ending() ledger.Ending {
	return ledger.Ending{Signal: func(_ context.Context, c *ledger.Container, s unix.Signal) error {
		e.signal(c, int(s))
		return nil
	}}
}

// Stop implements engine.Containers.
func (e *Engine) Stop(ctx context.Context, name string, o engine.StopOptions) error {
	return e.ledger.Stop(ctx, name, o, e.ending())
}

// Restart implements engine.Life.
func (e *Engine) Restart(ctx context.Context, name string, o engine.StopOptions) error {
	return e.ledger.Restart(ctx, e, name, o)
}

// sendSignal terminates a container like a process without signal handlers, unless it has run the "stubborn" step.
func (e *Engine) signal(c *ledger.Container, n int) {
	e.ledger.Report(c, "kill", map[string]string{"signal": strconv.Itoa(n)})

	e.mu.Lock()
	r := e.runs[c.ID]
	ignored := r != nil && r.stubborn && n != 9
	e.mu.Unlock()

	if ledger.Ends(c, unix.Signal(n)) {
		// As in the real engine, unpause the container so that it can exit. The caller may hold its lock.
		if cur, err := e.ledger.Find(c.ID); err == nil {
			if n, err := ledger.Unpaused(cur); err == nil {
				e.ledger.Put(n, ledger.Action{Name: "unpause"})
			}
		}
	}

	if !ignored {
		e.end(c.ID, 128+n, false)
	}
}

// Kill implements engine.Containers.
func (e *Engine) Kill(ctx context.Context, name, signal string) error {
	return e.ledger.Kill(ctx, name, signal, e.ending())
}

// Remove implements engine.Containers.
func (e *Engine) Remove(ctx context.Context, name string, force bool) error {
	return e.remove(ctx, name, force, false)
}

// Purge implements engine.Containers.
func (e *Engine) Purge(ctx context.Context, name string, force bool) error {
	return e.remove(ctx, name, force, true)
}

func (e *Engine) remove(ctx context.Context, name string, force, volumes bool) error {
	c, unlock, err := e.ledger.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()

	if c.Active() && !force {
		return ledger.Running(c)
	}

	if c.Running() {
		h := ledger.Halted(c)
		e.ledger.Put(h)
		e.signal(h, 9)
	}

	if e.usesSandbox(c) {
		if err := e.Sandboxes.Detach(ctx, c.ID); err != nil {
			return err
		}
	}

	e.drop(c, volumes)
	return nil
}
