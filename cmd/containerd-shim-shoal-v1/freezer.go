package main

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/containerd/log"
)

const (
	// freezerCheckInterval bounds how late a deadline is noticed after a suspend, which timers do not count.
	freezerCheckInterval = time.Second
	freezerPollInterval  = 2 * time.Millisecond
	execPollInterval     = 20 * time.Millisecond
)

var (
	errThawedEarly = errors.New("the container has resumed early")
	errFrozen      = errors.New("the container is frozen, for a copy of its volume or until a manager responds")
)

// freezable is a container's cgroup.
type freezable interface {
	setFrozen(frozen bool) error
	// isFrozen reports whether every process has stopped, which takes a moment.
	isFrozen() bool
	killAll()
}

// freezer keeps a container frozen while one of its volumes is copied, and after the lease on one has ended. Both have
// deadlines, so a daemon that dies leaves a container neither frozen for a copy nor running without a lease.
type freezer struct {
	cgroup freezable
	now    func() time.Duration

	mu        sync.Mutex
	heldUntil time.Duration            // 0 unless frozen for a copy
	leases    map[string]time.Duration // their ends, by volume
	frozen    bool                     // for one of those
	paused    bool                     // by the user
	ended     bool
	starting  int // execs; the runtime refuses them in a frozen cgroup
	timer     *time.Timer
}

func newFreezer(c freezable, now func() time.Duration) *freezer {
	return &freezer{cgroup: c, now: now, leases: map[string]time.Duration{}}
}

// updateLocked brings the cgroup in line with the deadlines, and schedules the next check.
func (f *freezer) updateLocked() (err error) {
	if f.ended {
		return nil
	}

	now := f.now()
	if f.heldUntil <= now {
		f.heldUntil = 0
	}

	ends := slices.Collect(maps.Values(f.leases))
	want := f.heldUntil != 0 || len(ends) > 0 && slices.Min(ends) <= now
	if want || f.frozen { // cgroup v1 may need to be asked more than once
		err = f.cgroup.setFrozen(want || f.paused)
		f.frozen = want || err != nil
	}

	next := freezerCheckInterval
	for _, deadline := range append(ends, f.heldUntil) {
		if deadline > now {
			next = min(next, deadline-now)
		}
	}

	if f.timer != nil {
		f.timer.Stop()
	}
	if f.frozen || len(f.leases) > 0 {
		f.timer = time.AfterFunc(next, f.check)
	}

	return err
}

func (f *freezer) check() {
	f.mu.Lock()
	defer f.mu.Unlock()

	if err := f.updateLocked(); err != nil {
		log.L.WithError(err).Error("cannot freeze or thaw a container")
	}
}

// waitLocked polls until done returns true. It releases f.mu in between.
func (f *freezer) waitLocked(ctx context.Context, interval time.Duration, done func() bool) error {
	for !done() {
		if err := ctx.Err(); err != nil {
			return err
		}

		f.mu.Unlock()
		time.Sleep(interval)
		f.mu.Lock()
	}

	return nil
}

// freeze returns once every process has stopped. They resume at the deadline, even if it fails.
func (f *freezer) freeze(ctx context.Context, deadline time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, deadline-f.now())
	defer cancel()

	f.mu.Lock()
	defer f.mu.Unlock()

	if err := f.waitLocked(ctx, freezerPollInterval, func() bool { return f.starting == 0 }); err != nil {
		return err
	}

	f.heldUntil = deadline
	if err := f.updateLocked(); err != nil {
		return err
	}

	isOver := func() bool { return f.ended || (f.updateLocked() == nil && f.cgroup.isFrozen()) }
	if err := f.waitLocked(ctx, freezerPollInterval, isOver); err != nil || !f.ended {
		return err
	}
	return errNoContainer // its cgroup will never freeze, and the daemon tries again without it
}

// thaw ends a freeze. It returns nil only if no process has run since freeze returned.
func (f *freezer) thaw() error {
	f.mu.Lock()
	defer f.mu.Unlock()

	held := f.heldUntil != 0 && f.cgroup.isFrozen()
	f.heldUntil = 0
	if err := f.updateLocked(); err != nil || held {
		return err
	}

	return errThawedEarly
}

// setLease sets the end of the lease on a volume, or removes it if end is 0.
func (f *freezer) setLease(volume string, end time.Duration) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	if end == 0 {
		delete(f.leases, volume)
	} else {
		f.leases[volume] = end
	}

	return f.updateLocked()
}

// startExec calls start as soon as the container is not frozen.
func (f *freezer) startExec(ctx context.Context, start func() error) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.waitLocked(ctx, execPollInterval, func() bool { return !f.frozen }) != nil {
		return errFrozen
	}

	f.starting++
	f.mu.Unlock()
	err := start()
	f.mu.Lock()
	f.starting--
	return err
}

// setPaused calls apply, which pauses or resumes the container through the same cgroup.
func (f *freezer) setPaused(ctx context.Context, paused bool, apply func() error) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.waitLocked(ctx, execPollInterval, func() bool { return f.heldUntil == 0 }) != nil || f.frozen {
		return errFrozen
	}
	if err := apply(); err != nil {
		return err
	}

	f.paused = paused
	return nil
}

// end prepares for the container's death. On cgroup v1 a frozen process must be thawed to die, so all are killed
// first: none may write again.
func (f *freezer) end() {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.frozen {
		f.cgroup.killAll()
		_ = f.cgroup.setFrozen(false) // fails if the cgroup is gone
	}

	f.ended = true
	f.frozen = false
	f.heldUntil = 0
}
