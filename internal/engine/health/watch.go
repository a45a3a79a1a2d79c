package health

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
)

const (
	// startTimeout is how long a probe's command may take to start. As in Docker, the check's timeout excludes it.
	startTimeout = 30 * time.Second
	// killTimeout is how long to wait for a canceled probe. If it takes longer, no new probe starts until it returns.
	killTimeout = 5 * time.Second
	// maxOutput is the number of bytes of probe output kept, as in Docker.
	maxOutput = 4096
	// noExitCode is reported, as in Docker, for a probe that did not run to completion.
	noExitCode = -1
)

// Probe runs a check's command once and returns its exit code. It calls running once the command has started. It must
// kill the command when ctx is done, and clean up before returning.
type Probe func(ctx context.Context, out io.Writer, running func()) (exitCode int, err error)

// Watch holds the configuration and state for probing one container.
type Watch struct {
	Check   *Check
	Started time.Time         // when the container started
	Health  *container.Health // current health
	Probe   Probe
	// Publish receives the health after each probe, unless ctx is done.
	Publish func(ctx context.Context, h *container.Health)

	stuck <-chan probeResult // result of a probe that outlived killTimeout
	// requests asks for a probe outside the schedule.
	requests chan probeRequest
	// excusedUntil is the time before which failed probes do not count, or nil.
	excusedUntil *atomic.Pointer[time.Time]
}

type probeRequest struct {
	countsPass bool
	reply      chan<- *container.HealthcheckResult // has room for the result
}

type probeResult struct {
	code int
	err  error
}

// run probes the container until ctx is done, then waits up to killTimeout for a probe in progress.
func (w *Watch) run(ctx context.Context) {
	t := time.NewTimer(w.Check.nextDelay(w.Health.Status, time.Since(w.Started)))
	defer t.Stop()
	for {
		select {
		case <-t.C:
		case request := <-w.requests:
			r := w.probeOnce(ctx)
			if ctx.Err() != nil {
				return
			}

			if request.countsPass && r.ExitCode == 0 {
				w.Health = w.Check.applyResult(w.Health, r, w.Started)
				w.Publish(ctx, w.Health)
				t.Reset(w.Check.nextDelay(w.Health.Status, time.Since(w.Started)))
			}
			request.reply <- r
			continue
		case <-ctx.Done():
			return
		}

		r := w.probeOnce(ctx)
		if ctx.Err() != nil {
			return
		}

		// A frozen container cannot answer, which says nothing about its health.
		until := w.excusedUntil.Load()
		isExcused := r.ExitCode != 0 && until != nil && time.Now().Before(*until)
		if !isExcused {
			w.Health = w.Check.applyResult(w.Health, r, w.Started)
			w.Publish(ctx, w.Health)
		}
		t.Reset(w.Check.nextDelay(w.Health.Status, time.Since(w.Started)))
	}
}

// probeOnce runs one probe, canceling it if it times out.
func (w *Watch) probeOnce(ctx context.Context) *container.HealthcheckResult {
	r := &container.HealthcheckResult{Start: time.Now(), ExitCode: noExitCode}
	defer func() { r.End = time.Now() }()

	if w.stuck != nil {
		select {
		case <-w.stuck:
			w.stuck = nil
		default:
			r.Output = "the previous health check was killed but has not exited yet"
			return r
		}
	}

	pctx, cancel := context.WithCancel(ctx)
	defer cancel()

	out := &limitedBuffer{}
	done := make(chan probeResult, 1)
	started := make(chan struct{})
	go func() {
		code, err := w.Probe(pctx, out, sync.OnceFunc(func() { close(started) }))
		done <- probeResult{code, err}
	}()

	timer := time.NewTimer(startTimeout)
	defer timer.Stop()
	var running <-chan struct{} = started
	for {
		select {
		case <-running:
			running = nil
			timer.Reset(w.Check.Timeout)
		case o := <-done:
			if o.err != nil {
				r.Output = o.err.Error()
			} else {
				r.ExitCode, r.Output = o.code, out.String()
			}

			return r
		case <-timer.C:
			cancel()
			w.awaitCanceled(done)
			if running != nil {
				r.Output = fmt.Sprintf("the health check did not start within %s", startTimeout)
				return r
			}

			r.Output = fmt.Sprintf("Health check exceeded timeout (%v)", w.Check.Timeout)
			if s := out.String(); s != "" {
				r.Output += ": " + s
			}

			return r
		case <-ctx.Done():
			w.awaitCanceled(done)
			return r
		}
	}
}

// awaitCanceled waits up to killTimeout for a canceled probe, then records it as stuck.
func (w *Watch) awaitCanceled(done <-chan probeResult) {
	select {
	case <-done:
	case <-time.After(killTimeout):
		w.stuck = done
	}
}

// limitedBuffer keeps the first maxOutput bytes written to it.
type limitedBuffer struct {
	mu        sync.Mutex
	buf       strings.Builder
	truncated bool
}

func (b *limitedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	room := maxOutput - b.buf.Len()
	if len(p) > room {
		b.truncated = true
		b.buf.Write(p[:room])
		return len(p), nil
	}

	return b.buf.Write(p)
}

func (b *limitedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.truncated {
		return b.buf.String() + "..."
	}
	return b.buf.String()
}

// Watches runs the health checks of an engine's containers. The zero value is ready to use. It is safe for concurrent
// use.
type Watches struct {
	mu      sync.Mutex
	active  map[string]activeWatch // by container ID
	running sync.WaitGroup
}

// activeWatch controls the goroutine of a [Watch].
type activeWatch struct {
	stop         context.CancelFunc
	stopped      <-chan struct{}
	requests     chan<- probeRequest
	excusedUntil *atomic.Pointer[time.Time]
}

// Start probes a container until Stop is called or ctx is done. It replaces any earlier watch of that container.
func (w *Watches) Start(ctx context.Context, id string, watch Watch) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if earlier, ok := w.active[id]; ok {
		earlier.stop()
	}

	if ctx.Err() != nil {
		return
	}

	ctx, stop := context.WithCancel(ctx)
	if w.active == nil {
		w.active = map[string]activeWatch{}
	}

	watch.requests = make(chan probeRequest)
	watch.excusedUntil = new(atomic.Pointer[time.Time])
	w.active[id] = activeWatch{
		stop:         stop,
		stopped:      ctx.Done(),
		requests:     watch.requests,
		excusedUntil: watch.excusedUntil,
	}
	w.running.Go(func() { watch.run(ctx) })
}

// NoteFreeze discards the container's failed probes during a freeze that ends by the deadline, and for as long again
// after thawed is called. A probe that the freeze has interrupted fails only then, and so may one that meets a backlog.
func (w *Watches) NoteFreeze(id string, deadline time.Time) (thawed func()) {
	w.mu.Lock()
	defer w.mu.Unlock()

	watch, ok := w.active[id]
	if !ok {
		return func() {}
	}

	began := time.Now()
	excuse := func(end time.Time) { watch.excusedUntil.Store(new(end.Add(end.Sub(began)))) }
	excuse(deadline)
	return func() { excuse(time.Now()) }
}

// ProbeNow runs a probe outside the container's schedule and returns its result, which it publishes only if the
// probe has passed and countsPass is set. It first waits for a probe in progress. It returns Conflict if the container
// is not watched.
func (w *Watches) ProbeNow(ctx context.Context, id string, countsPass bool) (*container.HealthcheckResult, error) {
	w.mu.Lock()
	watch, ok := w.active[id]
	w.mu.Unlock()

	notWatched := errdefs.ErrConflict.WithMessage("container " + id + " is not running, or has no health check")
	if !ok {
		return nil, notWatched
	}

	requests := watch.requests
	reply := make(chan *container.HealthcheckResult, 1)
	for {
		select {
		case requests <- probeRequest{countsPass, reply}:
			requests = nil // ask only once
		case result := <-reply:
			return result, nil
		case <-watch.stopped:
			return nil, notWatched
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// Stop cancels a container's watch without waiting for it. Once the watch notices, it kills any running probe and
// publishes nothing more.
func (w *Watches) Stop(id string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if watch, ok := w.active[id]; ok {
		watch.stop()
		delete(w.active, id)
	}
}

// StopAll cancels all watches.
func (w *Watches) StopAll() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, watch := range w.active {
		watch.stop()
		delete(w.active, id)
	}
}

// Wait waits, at most for timeout, until all watches have returned. The caller must cancel them first.
func (w *Watches) Wait(timeout time.Duration) {
	done := make(chan struct{})
	go func() { w.running.Wait(); close(done) }()

	select {
	case <-done:
	case <-time.After(timeout):
	}
}
