package swarm

import (
	"os"
	"regexp"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

// inBubble runs fn in a new synctest bubble. yamux keeps timers in a global sync.Pool; two garbage collections empty
// it, so that no timer enters or leaves the bubble.
func inBubble(t *testing.T, fn func(*testing.T)) {
	emptyPools := func() {
		runtime.GC()
		runtime.GC()
	}
	emptyPools()
	defer emptyPools()

	done := make(chan struct{})
	defer close(done)
	go watchForStoppedClock(done)

	synctest.Test(t, fn)
}

// advanceTime advances the bubble's clock.
func advanceTime(d time.Duration) { time.Sleep(d) }

// makeDiskDir creates a directory for the hosts' disks, in memory if possible, since crashes are only simulated. Call
// remove after each run: thousands of runs would not fit.
func makeDiskDir(t *testing.T) (dir string, remove func()) {
	parent := "/dev/shm"
	if _, err := os.Stat(parent); err != nil {
		parent = ""
	}
	return makeDiskDirIn(t, parent)
}

// makeDiskDirIn is [makeDiskDir] in a given directory, or for "" in that for temporary files.
func makeDiskDirIn(t *testing.T, parent string) (dir string, remove func()) {
	dir, err := os.MkdirTemp(parent, "shoal-swarm")
	if err != nil {
		t.Fatal(err)
	}

	return dir, func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	}
}

// watchForStoppedClock panics if the bubble hangs, until done is closed. Its clock stands still while a goroutine waits
// for a sync.Mutex, and so for ever if the mutex's holder waits for time to pass.
func watchForStoppedClock(done <-chan struct{}) {
	var before string
	for {
		select {
		case <-done:
			return
		case <-time.After(10 * time.Second):
		}

		stacks := make([]byte, 32<<20)
		waiter := findStuckWaiter(stacks[:runtime.Stack(stacks, true)])
		if waiter != "" && waiter == before {
			panic("the bubble's clock has stopped: this mutex is held while its holder waits\n\n" + waiter)
		}

		before = waiter
	}
}

var (
	busyGoroutine = regexp.MustCompile(`(?m)^goroutine \d+ \[(running|runnable|syscall|GC ).*synctest bubble`)
	mutexWaiter   = regexp.MustCompile(`(?m)^goroutine \d+ \[sync\.(RW)?Mutex.*synctest bubble.*\n(.+\n)+`)
)

// findStuckWaiter returns the stack of a goroutine that waits for a mutex in a bubble where nothing runs, or "".
func findStuckWaiter(stacks []byte) string {
	if busyGoroutine.Match(stacks) {
		return ""
	}
	return string(mutexWaiter.Find(stacks))
}
