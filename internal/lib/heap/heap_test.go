package heap

import (
	"math"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const mb = 1 << 20

func noLimit() uint64 { return math.MaxInt64 }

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
		{"another burst", 900 * mb, 900 * mb, 400 * mb, false},
		{"steady work after it", 30 * mb, 900 * mb, 400 * mb, true},
		{"steady work fills its room", 30 * mb, 510 * mb, 400 * mb, false},
		{"shrunk by itself", mb / 2, 20 * mb, 10 * mb, false},
		{"grown from there", mb / 2, 30 * mb, 10 * mb, true},
	}

	synctest.Test(t, func(t *testing.T) {
		readings := make(chan usage) // each is taken at a check, or after a release
		var releases atomic.Int32
		go watchUsage(t.Context(), collector{
			read:       func() usage { return <-readings },
			release:    func() { releases.Add(1) },
			setPercent: func(int) {},
			fitLimit:   noLimit,
		})

		var allocated uint64
		for _, s := range steps {
			allocated += s.allocates
			readings <- usage{allocated, s.holds, s.needs}
			synctest.Wait()

			released := releases.Swap(0) > 0
			if released != s.releases {
				t.Errorf("%s: released = %t", s.name, released)
			}
			if released {
				readings <- usage{allocated, s.needs, s.needs}
			}
		}
	})
}

func TestRoomFollowsAllocation(t *testing.T) {
	steps := []struct {
		name            string
		live, allocates uint64
		collection      bool // ends the step early
		want            int32
	}{
		{"small and idle", 10 * mb, 0, false, 100},
		{"small and busy", 16 * mb, 900 * mb, false, 200},
		{"tiny and busy", 4 * mb, 900 * mb, false, 400},
		{"tiny and idle again", 4 * mb, mb / 2, false, 100},
		{"medium and idle", 80 * mb, 0, false, 40},
		{"medium and busy", 80 * mb, 900 * mb, false, 100},
		{"grown in that burst", 256 * mb, 0, true, 75},
		{"large and busy", 400 * mb, 900 * mb, false, 50},
		{"large with some work", 400 * mb, 80 * mb, false, 40},
		{"large and idle", 400 * mb, 10 * mb, false, 25},
		{"a burst begins", 400 * mb, 100 * mb, true, 50},
	}

	synctest.Test(t, func(t *testing.T) {
		var current atomic.Pointer[usage]
		var percent atomic.Int32
		percent.Store(100)
		ran := make(chan struct{})
		go watchUsage(t.Context(), collector{
			read:       func() usage { return *current.Load() },
			release:    func() {},
			setPercent: func(p int) { percent.Store(int32(p)) },
			fitLimit:   noLimit,
			ran:        ran,
		})

		var allocated uint64
		for _, s := range steps {
			allocated += s.allocates
			current.Store(&usage{allocated: allocated, live: s.live})
			if s.collection {
				ran <- struct{}{}
			} else {
				<-time.After(checkInterval)
			}

			synctest.Wait()
			if got := percent.Load(); got != s.want {
				t.Errorf("%s: the room is %d %%, want %d %%", s.name, got, s.want)
			}
		}
	})
}

func TestWhoReadsTheLimitAgain(t *testing.T) {
	tests := []struct {
		name        string
		held, limit uint64
		want        int32
	}{
		{"small", 20 * mb, 800 * mb, 1},
		{"large", 200 * mb, 8000 * mb, 2},
		{"small, and kept so by its limit", 70 * mb, 80 * mb, 2},
	}
	for _, tt := range tests {
		synctest.Test(t, func(t *testing.T) {
			var readings atomic.Int32
			go watchUsage(t.Context(), collector{
				read:       func() usage { return usage{held: tt.held} },
				release:    func() {},
				setPercent: func(int) {},
				fitLimit:   func() uint64 { readings.Add(1); return tt.limit },
			})

			<-time.After(checkInterval)
			synctest.Wait()
			if got := readings.Load(); got != tt.want {
				t.Errorf("%s: the limit was read %d times, want %d", tt.name, got, tt.want)
			}
		})
	}
}

func TestTheUsersRoomIsLeftAlone(t *testing.T) {
	t.Setenv("GOGC", "400")
	synctest.Test(t, func(t *testing.T) {
		go watchUsage(t.Context(), collector{
			read: func() usage { // calm, but not quiet
				return usage{allocated: uint64(time.Now().Unix()) * mb, held: 1600 * mb, live: 400 * mb}
			},
			release:    func() { t.Error("a collection was forced") },
			setPercent: func(p int) { t.Errorf("GOGC was set to %d", p) },
			fitLimit:   noLimit,
		})

		<-time.After(3 * checkInterval)
	})
}

func TestNotifyCollections(t *testing.T) {
	ran := make(chan struct{}, 1)
	notifyCollections(t.Context(), ran)

	for seen := 0; seen < 3; {
		runtime.GC()
		select {
		case <-ran:
			seen++
		default:
		}
	}
}

func TestFitLimit(t *testing.T) {
	const chosen int64 = 1 << 60
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(chosen))

	t.Setenv("GOMEMLIMIT", "1024PiB")
	fitLimit()
	if got := debug.SetMemoryLimit(-1); got != chosen {
		t.Errorf("the limit is %d, want the user's %d", got, chosen)
	}

	t.Setenv("GOMEMLIMIT", "")
	fitLimit()
	if got := debug.SetMemoryLimit(-1); got < minRoomBytes || got >= chosen {
		t.Errorf("the limit is %d, want a share of this machine's memory", got)
	}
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

func TestASmallServerHasLessRoom(t *testing.T) {
	for limit, want := range map[uint64]int{800 * mb: 62, 3200 * mb: 250, 64_000 * mb: 320} {
		if got := roomPercent(10*mb, limit, 100*mb); got != want {
			t.Errorf("with %d MB, a burst has %d %% of room, want %d %%", limit/mb, got, want)
		}
	}

	for limit, want := range map[uint64]int{800 * mb: 25, 3200 * mb: 100} {
		if got := roomPercent(10*mb, limit, mb/10); got != want {
			t.Errorf("with %d MB, a process at rest has %d %% of room, want %d %%", limit/mb, got, want)
		}
	}
}

func TestReleaseAtRest(t *testing.T) {
	steps := []struct {
		name      string
		allocates uint64
		releases  bool
	}{
		{"at work", 50 * mb, false},
		{"at rest", 0, true},
		{"a little work", mb * 3 / 4, false},
		{"which adds up", mb * 3 / 4, true},
		{"still at rest", 0, false},
	}

	synctest.Test(t, func(t *testing.T) {
		readings := make(chan usage)
		var released atomic.Bool
		go watchRest(t.Context(), collector{
			read:    func() usage { return <-readings },
			release: func() { released.Store(true) },
		})

		var allocated uint64
		for _, s := range steps {
			allocated += s.allocates
			readings <- usage{allocated: allocated}
			synctest.Wait()

			if got := released.Swap(false); got != s.releases {
				t.Errorf("%s: released = %t, want %t", s.name, got, s.releases)
			}
		}
	})
}
