package main

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

type fakeCgroup struct{ frozen, killedFrozen atomic.Bool }

func (c *fakeCgroup) setFrozen(frozen bool) error { c.frozen.Store(frozen); return nil }
func (c *fakeCgroup) isFrozen() bool              { return c.frozen.Load() }
func (c *fakeCgroup) killAll()                    { c.killedFrozen.Store(c.isFrozen()) }

func TestFreezer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, boot := &fakeCgroup{}, time.Now()
		f := newFreezer(c, func() time.Duration { return time.Since(boot) })
		in := func(seconds time.Duration) time.Duration { return f.now() + seconds*time.Second }
		wait := func(seconds time.Duration) error { <-time.After(seconds * time.Second); synctest.Wait(); return nil }
		pause := func(on bool) error { return f.setPaused(t.Context(), on, func() error { return c.setFrozen(on) }) }
		check := func(step string, err, wantErr error, frozen bool) {
			t.Helper()
			if !errors.Is(err, wantErr) || c.isFrozen() != frozen {
				t.Fatalf("%s: %v, frozen: %t", step, err, c.isFrozen())
			}
		}

		check("freeze", f.freeze(t.Context(), in(2)), nil, true)
		check("the daemon is gone", wait(2), nil, false)
		check("a late thaw", f.thaw(), errThawedEarly, false)

		check("freeze", f.freeze(t.Context(), in(2)), nil, true)
		check("an exec waits", f.startExec(t.Context(), func() error { return nil }), nil, false)

		check("pause", pause(true), nil, true)
		check("a copy leaves it paused", errors.Join(f.freeze(t.Context(), in(2)), f.thaw()), nil, true)
		check("unpause", pause(false), nil, false)

		check("leases", errors.Join(f.setLease("a", in(30)), f.setLease("b", in(40)), wait(29)), nil, false)
		check("one ends", wait(1), nil, true)
		check("a copy leaves it frozen", errors.Join(f.freeze(t.Context(), in(2)), f.thaw()), nil, true)
		check("so does an unpause", pause(false), errFrozen, true)
		check("renewal", f.setLease("a", in(30)), nil, false)
		check("the other is lifted", errors.Join(f.setLease("b", 0), wait(29)), nil, false)
		check("the first ends again", wait(1), nil, true)

		f.end()
		check("killed", wait(2), nil, false)
		check("a freeze does not wait for the dead", f.freeze(t.Context(), in(2)), errNoContainer, false)
		if !c.killedFrozen.Load() {
			t.Error("the processes were thawed before they were killed")
		}
	})
}
