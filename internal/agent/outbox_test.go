package agent

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/link/protocol"
)

func TestUrgentStates(t *testing.T) {
	const ready, running = swarm.TaskStateReady, swarm.TaskStateRunning
	for _, c := range []struct {
		state, desired swarm.TaskState
		busy, want     bool
	}{
		{swarm.TaskStatePreparing, running, false, false},
		{ready, running, false, false},
		{ready, ready, true, true},
		{swarm.TaskStateStarting, running, false, true},
		{swarm.TaskStateStarting, running, true, false},
		{running, running, false, true},
		{running, running, true, false},
		{swarm.TaskStateFailed, running, true, true},
		{swarm.TaskStateShutdown, swarm.TaskStateShutdown, true, true},
		{swarm.TaskStateShutdown, swarm.TaskStateRemove, false, true},
		{swarm.TaskStateShutdown, swarm.TaskStateRemove, true, false},
	} {
		if got := isUrgent(c.state, c.desired, c.busy); got != c.want {
			t.Errorf("isUrgent(%s, %s, %t) = %t", c.state, c.desired, c.busy, got)
		}
	}
}

// nextRequest waits until the outbox would send, and returns how long that took and how many statuses it sent.
func nextRequest(box *outbox) (time.Duration, int) {
	began := time.Now()
	<-box.wake
	sent := box.nextBatch()
	box.acknowledge(sent)
	return time.Since(began), len(sent)
}

func TestStatusesShareRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		box := newOutbox()
		expect := func(wantDelay time.Duration, wantSize int) {
			t.Helper()
			if delay, size := nextRequest(&box); delay != wantDelay || size != wantSize {
				t.Errorf("%d statuses left after %s, want %d after %s", size, delay, wantSize, wantDelay)
			}
		}

		box.put(protocol.TaskStatus{TaskID: "waits"}, maxStatusDelay)
		time.Sleep(maxStatusDelay / 2)
		box.put(protocol.TaskStatus{TaskID: "urgent"}, 0)
		expect(0, 2)

		box.put(protocol.TaskStatus{TaskID: "first"}, maxStatusDelay)
		time.Sleep(maxStatusDelay / 4)
		box.put(protocol.TaskStatus{TaskID: "second"}, maxStatusDelay)
		expect(maxStatusDelay*3/4, 2)

		for i := range protocol.MaxStatuses + 1 {
			box.put(protocol.TaskStatus{TaskID: strconv.Itoa(i)}, maxStatusDelay)
		}

		expect(maxStatusDelay, protocol.MaxStatuses)
		expect(0, 1)
	})
}

func TestStatusQueuedDuringARequestIsSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		box := newOutbox()
		box.put(protocol.TaskStatus{TaskID: "a"}, 0)
		<-box.wake
		inFlight := box.nextBatch()

		box.put(protocol.TaskStatus{TaskID: "a"}, maxStatusDelay)
		box.acknowledge(inFlight)
		if delay, size := nextRequest(&box); delay != maxStatusDelay || size != 1 {
			t.Errorf("%d statuses left after %s", size, delay)
		}
	})
}
