package containerd

import (
	"context"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/wait"
)

// sourceProbeTimeout is how long the source of a mount may take to respond. It allows for automounts and sleeping disks.
const sourceProbeTimeout = 30 * time.Second

// checkBindSources returns an error if the source of a requested bind does not respond.
func (e *Engine) checkBindSources(ctx context.Context, mounts []mount.Mount) error {
	for _, m := range mounts {
		if m.Type != mount.TypeBind {
			continue
		}
		if err := e.sources.check(ctx, m.Source); err != nil {
			return err
		}
	}

	return nil
}

// checkSources returns an error if one of a container's binds or volumes does not respond.
func (e *Engine) checkSources(ctx context.Context, points []container.MountPoint) error {
	for _, m := range points {
		for _, path := range e.foreignPaths(ctx, m) {
			if err := e.sources.check(ctx, path); err != nil {
				return err
			}
		}
	}

	return nil
}

// foreignPaths returns the paths behind a mount that may be on another file system than the engine's.
func (e *Engine) foreignPaths(ctx context.Context, m container.MountPoint) []string {
	switch m.Type {
	case mount.TypeBind:
		return []string{m.Source}
	case mount.TypeVolume:
		v, err := e.volumes.Inspect(ctx, m.Name)
		if err != nil || v.Options["device"] == "" { // mounting reports the error
			return nil
		}

		return []string{m.Source, v.Options["device"]} // a device that is no path just does not exist
	}

	return nil
}

// sourceProbes finds the sources of mounts that do not respond, as on a dead NFS server. A system call on one cannot be
// canceled, so each path has at most one under way. The zero value is ready and safe for concurrent use.
type sourceProbes struct {
	touch func(path string) // nil except in tests

	mu      sync.Mutex
	pending map[string]*sourceProbe // by path
}

type sourceProbe struct {
	deadline time.Time
	done     chan struct{}
}

// wait reports whether the path has responded by the time that ctx is done.
func (p *sourceProbe) wait(ctx context.Context) bool {
	select {
	case <-p.done:
	case <-ctx.Done():
	}

	return wait.IsClosed(p.done)
}

// check waits until path responds, whether it exists or not. It fails at once while an earlier check is overdue.
func (p *sourceProbes) check(ctx context.Context, path string) error {
	probe := p.begin(path)
	ctx, cancel := context.WithDeadlineCause(ctx, probe.deadline, ledger.Errorf(errdefs.ErrInternal,
		"the source of a mount does not respond: %s; check the server or the disk that it is mounted from", path))
	defer cancel()

	if !probe.wait(ctx) {
		return context.Cause(ctx)
	}
	return nil
}

func (p *sourceProbes) begin(path string) *sourceProbe {
	p.mu.Lock()
	defer p.mu.Unlock()

	if probe := p.pending[path]; probe != nil {
		return probe
	}
	if p.pending == nil {
		p.pending = map[string]*sourceProbe{}
	}

	probe := &sourceProbe{deadline: time.Now().Add(sourceProbeTimeout), done: make(chan struct{})}
	p.pending[path] = probe
	go p.run(path, probe)
	return probe
}

func (p *sourceProbes) run(path string, probe *sourceProbe) {
	if p.touch != nil {
		p.touch(path)
	} else { // stat alone may be served from a cache
		_ = unix.Stat(path, &unix.Stat_t{})
		_ = unix.Statfs(path, &unix.Statfs_t{})
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.pending, path)
	close(probe.done)
}
