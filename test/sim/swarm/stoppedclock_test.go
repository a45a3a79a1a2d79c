//go:build !race

package swarm

import (
	"regexp"
	"runtime"
	"time"
)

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
