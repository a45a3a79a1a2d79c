package containerd

import (
	"context"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/ledger"
)

// bindProbeTimeout is how long a bind's source may take to respond. It allows for automounts and sleeping disks.
const bindProbeTimeout = 30 * time.Second

// checkBindSource returns an error if a mount is a bind whose source does not respond.
func (e *Engine) checkBindSource(ctx context.Context, kind mount.Type, source string) error {
	if kind != mount.TypeBind {
		return nil
	}
	return e.binds.check(ctx, source)
}

// bindProbes finds the sources of binds that do not respond, such as those on a dead NFS server. A system call on one
// cannot be canceled, so each path has at most one under way. The zero value is ready and safe for concurrent use.
type bindProbes struct {
	touch func(path string) // nil except in tests

	mu      sync.Mutex
	pending map[string]*bindProbe // by path
}

type bindProbe struct {
	deadline time.Time
	done     chan struct{}
}

// wait reports whether the path has responded by the time that ctx is done.
func (p *bindProbe) wait(ctx context.Context) bool {
	select {
	case <-p.done:
	case <-ctx.Done():
	}

	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// check waits until path responds, whether it exists or not. It fails at once while an earlier check is overdue.
func (p *bindProbes) check(ctx context.Context, path string) error {
	probe := p.begin(path)
	ctx, cancel := context.WithDeadlineCause(ctx, probe.deadline, ledger.Errorf(errdefs.ErrInternal,
		"bind source path does not respond: %s; check the server or the disk that it is mounted from", path))
	defer cancel()

	if !probe.wait(ctx) {
		return context.Cause(ctx)
	}
	return nil
}

func (p *bindProbes) begin(path string) *bindProbe {
	p.mu.Lock()
	defer p.mu.Unlock()

	if probe := p.pending[path]; probe != nil {
		return probe
	}
	if p.pending == nil {
		p.pending = map[string]*bindProbe{}
	}

	probe := &bindProbe{deadline: time.Now().Add(bindProbeTimeout), done: make(chan struct{})}
	p.pending[path] = probe
	go p.run(path, probe)
	return probe
}

func (p *bindProbes) run(path string, probe *bindProbe) {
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
