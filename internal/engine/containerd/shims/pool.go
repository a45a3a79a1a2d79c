package shims

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/runtime-spec/specs-go"
)

const (
	// idleTimeout is how long an empty shim waits for another task.
	idleTimeout = 10 * time.Second
	// maxUses is how many tasks a shim gets in its life. It bounds whatever a shim leaks for each.
	maxUses = 200
)

// pool assigns tasks to the shims that this daemon has started.
type pool struct {
	capacity int
	spawn    func() (socket string, stop func(), err error)

	mu       sync.Mutex
	shims    []*shim // oldest first
	closed   bool
	stopping sync.WaitGroup
}

// shim is a shim process. pool.mu guards the fields that change.
type shim struct {
	socket string
	stop   func() // makes the process exit if it has no tasks

	tasks   map[string]string // container ID to service
	uses    int
	retired bool // it gets no more tasks
}

// needsOwnShim reports whether a container could disturb others in its shim. Without a PID namespace of its own, it
// can leave any number of orphans to the shim, which delay the exits of all.
func needsOwnShim(spec *specs.Spec) bool {
	return !slices.Contains(spec.Linux.Namespaces, specs.LinuxNamespace{Type: specs.PIDNamespace})
}

// acquire reserves a place for a task, in a fresh shim if need be. With alone, the task shares it with no other.
func (p *pool) acquire(id, service string, alone bool) (s *shim, fresh bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.closed {
		return nil, false, errors.New("the daemon is shutting down")
	}

	s = p.choose(service)
	if s == nil || alone {
		socket, stop, err := p.spawn()
		if err != nil {
			return nil, false, err
		}

		s = &shim{socket: socket, stop: stop, tasks: map[string]string{}}
		p.shims = append(p.shims, s)
	}

	s.tasks[id] = service
	s.uses++
	s.retired = alone || p.capacity == 1 || s.uses == maxUses
	return s, s.uses == 1, nil
}

// choose returns the shim with room that has the fewest replicas of service, or nil. A shim's death must not take a
// service down, so a shim that has half of the replicas gets no more. The third replica thus stays apart too: in a
// start-first update, it replaces either of the two.
func (p *pool) choose(service string) *shim {
	var best *shim
	fewest, total := 0, 0
	for _, s := range p.shims {
		replicas := s.countReplicas(service)
		total += replicas

		hasRoom := !s.retired && len(s.tasks) < p.capacity
		if hasRoom && (best == nil || replicas < fewest) {
			best, fewest = s, replicas
		}
	}

	if fewest > 0 && 2*fewest >= total {
		return nil
	}
	return best
}

func (s *shim) countReplicas(service string) (n int) {
	for _, other := range s.tasks {
		if other == service && service != "" {
			n++
		}
	}
	return n
}

// retire keeps new tasks from s. The caller still has a place in it, or s is nil.
func (p *pool) retire(s *shim) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if s != nil {
		s.retired = true
	}
}

// release frees a task's place, and stops the shim if it stays empty.
func (p *pool) release(s *shim, id string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	delete(s.tasks, id)
	if len(s.tasks) > 0 {
		return
	}

	if s.retired {
		p.stopShim(s)
		return
	}

	uses := s.uses
	time.AfterFunc(idleTimeout, func() {
		p.mu.Lock()
		defer p.mu.Unlock()

		if s.uses == uses {
			p.stopShim(s)
		}
	})
}

// stopShim takes s out of the pool, unless that has happened. The caller holds p.mu.
func (p *pool) stopShim(s *shim) {
	if i := slices.Index(p.shims, s); i >= 0 {
		p.shims = slices.Delete(p.shims, i, i+1)
		p.stopping.Go(s.stop)
	}
}

// close stops the empty shims and leaves the others to the next daemon.
func (p *pool) close() {
	p.mu.Lock()
	p.closed = true
	for len(p.shims) > 0 {
		p.stopShim(p.shims[0])
	}
	p.mu.Unlock()

	p.stopping.Wait()
}
