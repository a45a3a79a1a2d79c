package agent_test

import (
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// The disk-full state is reported at the start of a session and on every change. An unchanged state is not rewritten.
func TestAFullDiskIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		expectDiskFull := func(want int) uint64 {
			t.Helper()
			settle(10 * time.Second)
			n, _ := store.Get[*cluster.Node](f.store.Snapshot(), "n1")
			if n.DiskFull != want || n.Description.Hostname != "host1" {
				t.Errorf("the node reports %d and is %q, want %d", n.DiskFull, n.Description.Hostname, want)
			}

			return n.StateVersion
		}
		f.diskFull.Store(91)
		f.diskFilled = make(chan struct{})
		stop := f.startAgent()
		expectDiskFull(91)
		f.diskFull.Store(0)
		first := expectDiskFull(0)
		settle(time.Minute)
		if again := expectDiskFull(0); again != first {
			t.Errorf("written again: version %d after %d", again, first)
		}

		f.diskFull.Store(95)
		f.diskFilled <- struct{}{}
		settle(500 * time.Millisecond)
		if n, _ := f.store.Snapshot().Node("n1"); n.DiskFull != 95 {
			t.Errorf("the node reports %d before its next tick, want 95", n.DiskFull)
		}

		stop()
		f.diskFull.Store(0)
		f.startAgent()
		expectDiskFull(0)
	})
}

func TestGPUsAreReportedWhileTheAgentRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		for _, want := range []bool{false, true, false} {
			f.hasGPU.Store(want)
			settle(35 * time.Second)
			n, _ := store.Get[*cluster.Node](f.store.Snapshot(), "n1")
			if got := n.MissingGPUs([]string{"nvidia.com/gpu=0"}) == nil; got != want {
				t.Errorf("the node's record has the GPU: %v, want %v", got, want)
			}
		}
	})
}
