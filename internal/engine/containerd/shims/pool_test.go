package shims

import (
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// testPool is a pool without processes.
type testPool struct {
	pool
	running atomic.Int32
}

func newTestPool(capacity int) *testPool {
	p := &testPool{pool: pool{capacity: capacity}}
	p.spawn = func() (string, func(), error) {
		p.running.Add(1)
		return "", func() { p.running.Add(-1) }, nil
	}
	return p
}

func TestPlacement(t *testing.T) {
	for _, test := range []struct {
		service                string
		capacity, tasks, shims int
	}{
		{"", 10, 10, 1},
		{"", 10, 11, 2},
		{"", 1, 3, 3},
		{"web", 10, 2, 2},
		{"web", 10, 30, 3},
		{"web", 10, 100, 10},
	} {
		p := newTestPool(test.capacity)
		for n := 1; n <= test.tasks; n++ {
			s, _, _ := p.acquire(strconv.Itoa(n), test.service, false)
			if len(s.tasks) > test.capacity || s.countReplicas("web") > (n+1)/2 {
				t.Errorf("%+v: one shim has %d of %d tasks", test, len(s.tasks), n)
			}
		}

		if len(p.shims) != test.shims {
			t.Errorf("%+v: %d shims", test, len(p.shims))
		}
	}
}

func TestEmptyShimWaitsForAnotherTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestPool(10)
		s, _, _ := p.acquire("a", "", false)
		p.release(s, "a")
		if next, _, _ := p.acquire("b", "", false); next != s {
			t.Fatal("the empty shim was not used")
		}

		<-time.After(2 * idleTimeout)
		if p.running.Load() != 1 {
			t.Error("a shim with a task was stopped")
		}

		p.release(s, "b")
		<-time.After(2 * idleTimeout)
		if p.running.Load() != 0 {
			t.Error("the empty shim still runs")
		}
	})
}

func TestShimIsReplacedAfterManyTasks(t *testing.T) {
	p := newTestPool(10)
	seen := map[*shim]bool{}
	for range maxUses + 1 {
		s, _, _ := p.acquire("a", "", false)
		seen[s] = true
		p.release(s, "a")
	}

	p.close()
	if len(seen) != 2 || p.running.Load() != 0 {
		t.Errorf("%d shims, of which %d outlive the pool", len(seen), p.running.Load())
	}
}

func TestTwoReplicasStayApartInAStartFirstUpdate(t *testing.T) {
	p := newTestPool(10)
	shimOf := map[string]*shim{}
	start := func(id string) { shimOf[id], _, _ = p.acquire(id, "web", false) }

	start("old1")
	start("old2")
	for _, slot := range []string{"1", "2"} {
		start("new" + slot)
		p.release(shimOf["old"+slot], "old"+slot)
	}

	if shimOf["new1"] == shimOf["new2"] {
		t.Error("both replicas are in one shim")
	}
}
