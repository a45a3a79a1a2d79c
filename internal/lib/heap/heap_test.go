package heap

import (
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

const mb = 1 << 20

func TestReleaseWhenQuiet(t *testing.T) {
	steps := []struct {
		name                    string
		allocates, holds, needs uint64
		releases                bool
	}{
		{"starting", 20 * mb, 16 * mb, 6 * mb, false},
		{"at rest", 0, 16 * mb, 6 * mb, true},
		{"still at rest", mb / 2, 6*mb + mb/2, 6 * mb, false},
		{"a burst", 900 * mb, 900 * mb, 400 * mb, false},
		{"after the burst", mb / 2, 900 * mb, 400 * mb, true},
		{"little growth for its size", mb / 2, 440 * mb, 400 * mb, false},
		{"shrunk by itself", mb / 2, 20 * mb, 10 * mb, false},
		{"grown from there", mb / 2, 30 * mb, 10 * mb, true},
	}

	synctest.Test(t, func(t *testing.T) {
		readings := make(chan usage) // each is taken at a check, or after a release
		var releases atomic.Int32
		go watchUsage(t.Context(), func() usage { return <-readings }, func() { releases.Add(1) })

		var allocated uint64
		for _, s := range steps {
			allocated += s.allocates
			readings <- usage{allocated, s.holds}
			synctest.Wait()

			released := releases.Swap(0) > 0
			if released != s.releases {
				t.Errorf("%s: released = %t", s.name, released)
			}
			if released {
				readings <- usage{allocated, s.needs}
			}
		}
	})
}

func TestReadUsage(t *testing.T) {
	const size = 64 * mb
	before := readUsage()
	block := make([]byte, size)
	during := readUsage()
	runtime.KeepAlive(block)
	debug.FreeOSMemory()
	after := readUsage()

	if during.allocated < before.allocated+size || during.held < size || after.held > during.held-size/2 {
		t.Errorf("before %+v, with %d bytes %+v, after their release %+v", before, size, during, after)
	}
}
