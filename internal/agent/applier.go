package agent

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/network"
)

const (
	// applyTimeout bounds one call of Network.Apply.
	applyTimeout = time.Minute
	// minApplyBackoff and maxApplyBackoff bound the delay before a failed call is retried.
	minApplyBackoff = 100 * time.Millisecond
	maxApplyBackoff = 10 * time.Second
	// busyPollInterval is how often the edge is asked whether the open requests of removed tasks have ended.
	busyPollInterval = 50 * time.Millisecond
	// maxBusyTasks keeps a heartbeat within its size limit. Further tasks stop without waiting for their requests.
	maxBusyTasks = 1000
)

// RequestTracker is an optional interface of a [Network] that has an edge.
type RequestTracker interface {
	// BusyTasks returns the sorted IDs of the tasks that Apply has removed, and that still have open requests.
	BusyTasks() []string
}

// networkApplier applies the latest desired network state in the background, one call at a time. States that are
// superseded in the meantime are skipped.
type networkApplier struct {
	net   Network
	calls *callTracker
	wake  chan struct{} // capacity 1

	mu            sync.Mutex
	desired       network.Desired
	unreachable   map[string]bool // nodes whose tasks get no new connections; see watchPeers
	dirty         bool            // there are changes to apply
	status        networkStatus
	statusChanged chan struct{} // closed and replaced when status changes
	kernelUpdated chan struct{} // triggers an early heartbeat; capacity 1
}

// networkStatus describes the progress of a networkApplier.
type networkStatus struct {
	applied   uint64   // the version in effect in the kernel
	err       error    // the error of the last attempt
	busyTasks []string // see [RequestTracker]
}

func newNetworkApplier(n Network) networkApplier {
	kernelUpdated := make(chan struct{}, 1)
	return networkApplier{
		net:           n,
		calls:         newCallTracker(n, kernelUpdated),
		wake:          make(chan struct{}, 1),
		statusChanged: make(chan struct{}),
		kernelUpdated: kernelUpdated,
	}
}

// setDesired sets the state to apply. If changed is false, d differs only in its version and the kernel is left
// alone. If newEpoch is true, versions have restarted, so the applied version is reset.
func (n *networkApplier) setDesired(d network.Desired, changed, newEpoch bool) {
	n.mu.Lock()
	defer n.mu.Unlock()

	n.desired = d
	n.dirty = n.dirty || changed
	if newEpoch {
		n.status.applied = 0
	}

	wait.Wake(n.wake)
}

// watchStatus returns the current status and a channel that is closed when it changes.
func (n *networkApplier) watchStatus() (networkStatus, <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.status, n.statusChanged
}

// run applies desired states until ctx is done, retrying failures with backoff. It logs an error when it changes.
// A state that only drains tasks may wait (see [drainBatcher]), and does not count as applied until then.
func (n *networkApplier) run(ctx context.Context, log *slog.Logger) error {
	backoff := wait.NewBackoff(minApplyBackoff, maxApplyBackoff)
	var retry <-chan time.Time
	var drains drainBatcher
	for {
		select {
		case <-n.wake:
		case <-retry:
		case <-ctx.Done():
			return nil
		}

		n.mu.Lock()
		d := n.desired.WithoutNodes(n.unreachable)
		dirty := n.dirty
		if delay := drains.delay(d); delay > 0 && len(n.unreachable) == 0 {
			n.mu.Unlock()
			retry = time.After(delay)
			continue
		}

		n.dirty = false
		n.mu.Unlock()

		var err error
		if dirty {
			err = n.apply(ctx, d)
			drains.record(d, err)
		}

		if ctx.Err() != nil {
			return nil
		}

		// A version is reported together with the tasks that it leaves busy, or the leader would stop them at once.
		busy := n.listBusyTasks()
		retry = nil
		if len(busy) > 0 {
			retry = time.After(busyPollInterval)
		}

		n.mu.Lock()
		before := n.status
		n.status.err = err
		n.status.busyTasks = busy
		if err == nil {
			n.status.applied = d.Version
		} else {
			n.dirty = true
		}

		if n.status.applied != before.applied || err != nil || before.err != nil {
			close(n.statusChanged)
			n.statusChanged = make(chan struct{})
		}
		n.mu.Unlock()

		if err == nil {
			if dirty || !slices.Equal(busy, before.busyTasks) {
				wait.Wake(n.kernelUpdated)
			}

			backoff.Reset()
			continue
		}

		if before.err == nil || before.err.Error() != err.Error() {
			log.Error("cannot apply the desired network state", "version", d.Version, "error", err)
		}

		retry = time.After(backoff.NextBackOff())
	}
}

func (n *networkApplier) apply(ctx context.Context, d network.Desired) error {
	ctx, cancel := context.WithTimeout(ctx, applyTimeout)
	defer cancel()
	return n.calls.apply(ctx, d)
}

func (n *networkApplier) listBusyTasks() []string {
	tracker, ok := n.net.(RequestTracker)
	if !ok {
		return nil
	}

	busy := tracker.BusyTasks()
	return busy[:min(len(busy), maxBusyTasks)]
}

// avoidNodes sets the nodes whose tasks get no new connections. It reports whether the set changed.
func (n *networkApplier) avoidNodes(unreachable map[string]bool) bool {
	n.mu.Lock()
	defer n.mu.Unlock()

	if maps.Equal(unreachable, n.unreachable) {
		return false
	}

	n.unreachable = unreachable
	n.dirty = true
	wait.Wake(n.wake)

	return true
}
