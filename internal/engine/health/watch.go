package health

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
)

const (
	// startTimeout is how long a probe's command may take to start. As in Docker, the check's timeout excludes it.
	startTime = 30 * time.Second
	// killTimeout is how long to wait for a canceled probe. If it takes longer, no new probe starts until it returns.
	killTime = 5 * time.Second
	// maxOutput is the number of bytes of probe output kept, as in Docker.
	maxOutput = 4096
	// noExitCode is reported, as in Docker, for a probe that did not run to completion.
	failed = -1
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

	left <-chan outcome // result of a probe that outlived killTimeout
}

type outcome struct {
	code int
	err  error
}

// run probes the container until ctx is done, then waits up to killTimeout for a probe in progress.
func (w *Watch) run(ctx context.Context) {
	t := time.NewTimer(w.Check.Delay(w.Health.Status, time.Since(w.Started)))
	defer t.Stop()
	for {
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}

		r := w.once(ctx)
		if ctx.Err() != nil {
			return
		}

		w.Health = w.Check.Judge(w.Health, r, w.Started)
		w.Publish(ctx, w.Health)
		t.Reset(w.Check.Delay(w.Health.Status, time.Since(w.Started)))
	}
}

// probeOnce runs one probe, canceling it if it times out.
func (w *Watch) once(ctx context.Context) *container.HealthcheckResult {
	r := &container.HealthcheckResult{Start: time.Now(), ExitCode: failed}
	defer func() { r.End = time.Now() }()

	if w.left != nil {
		select {
		case <-w.left:
			w.left = nil
		default:
			r.Output = "the previous health check was killed but has not exited yet"
			return r
		}
	}

	pctx, cancel := context.WithCancel(ctx)
	defer cancel()

	out := &output{}
	done := make(chan outcome, 1)
	begun := make(chan struct{})
	go func() {
		code, err := w.Probe(pctx, out, sync.OnceFunc(func() { close(begun) }))
		done <- outcome{code, err}
	}()

	limit := time.NewTimer(startTime)
	defer limit.Stop()
	var running <-chan struct{} = begun
	for {
		select {
		case <-running:
			running = nil
			limit.Reset(w.Check.Timeout)
		case o := <-done:
			if o.err != nil {
				r.Output = o.err.Error()
			} else {
				r.ExitCode, r.Output = o.code, out.String()
			}

			return r
		case <-limit.C:
			cancel()
			w.await(done)
			if running != nil {
				r.Output = fmt.Sprintf("the health check did not start within %s", startTime)
				return r
			}

			r.Output = fmt.Sprintf("Health check exceeded timeout (%v)", w.Check.Timeout)
			if s := out.String(); s != "" {
				r.Output += ": " + s
			}

			return r
		case <-ctx.Done():
			w.await(done)
			return r
		}
	}
}

// awaitCanceled waits up to killTimeout for a canceled probe, then records it as stuck.
func (w *Watch) await(done <-chan outcome) {
	t := time.NewTimer(killTime)
	defer t.Stop()
	select {
	case <-done:
	case <-t.C:
		w.left = done
	}
}

// limitedBuffer keeps the first maxOutput bytes written to it.
type output struct {
	mu  sync.Mutex
	b   strings.Builder
	cut bool
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	room := maxOutput - o.b.Len()
	if len(p) > room {
		o.cut = true
		o.b.Write(p[:room])
		return len(p), nil
	}

	return o.b.Write(p)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.cut {
		return o.b.String() + "..."
	}
	return o.b.String()
}

// Watches runs the health checks of an engine's containers. The zero value is ready to use. It is safe for concurrent
// use.
type Watches struct {
	mu      sync.Mutex
	stop    map[string]context.CancelFunc // by container ID
	running sync.WaitGroup
}

// Start probes a container until Stop is called or ctx is done. It replaces any earlier watch of that container.
func (w *Watches) Start(ctx context.Context, id string, c Watch) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if stop := w.stop[id]; stop != nil {
		stop()
	}

	if ctx.Err() != nil {
		return
	}

	ctx, stop := context.WithCancel(ctx)
	if w.stop == nil {
		w.stop = map[string]context.CancelFunc{}
	}

	w.stop[id] = stop
	w.running.Go(func() { c.run(ctx) })
}

// Stop cancels a container's watch without waiting for it. Once the watch notices, it kills any running probe and
// publishes nothing more.
func (w *Watches) Stop(id string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if stop := w.stop[id]; stop != nil {
		stop()
		delete(w.stop, id)
	}
}

// StopAll cancels all watches.
func (w *Watches) StopAll() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, stop := range w.stop {
		stop()
		delete(w.stop, id)
	}
}

// Settle waits, at most for timeout, until all watches have returned. The caller must cancel them first.
func (w *Watches) Settle(limit time.Duration) {
	over := make(chan struct{})
	go func() { w.running.Wait(); close(over) }()

	t := time.NewTimer(limit)
	defer t.Stop()
	select {
	case <-over:
	case <-t.C:
	}
}
