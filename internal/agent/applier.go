package agent

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"shoal.dev/shoal/internal/network"
)

const (
	// applyTimeout bounds one application of the desired network.
	applyTimeout = time.Minute
	// minApplyBackoff and applyAgainMax are the times between tries while it fails.
	minApplyBackoff = 100 * time.Millisecond
	maxApplyBackoff = 10 * time.Second
)

// networkApplier brings the kernel to the newest desired network, one application at a time.
type networkApplier struct {
	net  Network
	wake chan struct{} // capacity 1

	mu          sync.Mutex
	desired     network.Desired
	unreachable map[string]bool // nodes whose tasks get nothing new, see absent.go
	dirty       bool            // want holds something that was not applied
	status      networkStatus
	changed     chan struct{} // closed when state changes
	updated     chan struct{} // has a value when the kernel was changed and the manager does not know yet; capacity 1
}

// networkStatus is how far the kernel is.
type networkStatus struct {
	applied uint64 // the version that the kernel holds
	err     error  // why the newest is not applied
}

func newNetworkApplier(n Network) networkApplier {
	return networkApplier{
		net:     n,
		wake:    make(chan struct{}, 1),
		changed: make(chan struct{}),
		updated: make(chan struct{}, 1),
	}
}

// setDesired says what is wanted now. If it only has a newer version, the kernel need not be touched. With anew, versions
// begin again.
func (n *networkApplier) setDesired(d network.Desired, changed, newEpoch bool) {
	n.mu.Lock()
	defer n.mu.Unlock()

	n.desired = d
	n.dirty = n.dirty || changed
	if newEpoch {
		n.status.applied = 0
	}

	select {
	case n.wake <- struct{}{}:
	default:
	}
}

// watchStatus returns the state and a channel that is closed when there is another.
func (n *networkApplier) watchStatus() (networkStatus, <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.status, n.changed
}

func (n *networkApplier) run(ctx context.Context, log *slog.Logger) error {
	backoff := minApplyBackoff
	var retry <-chan time.Time
	for {
		select {
		case <-n.wake:
		case <-retry:
		case <-ctx.Done():
			return nil
		}

		n.mu.Lock()
		d := n.desired.Without(n.unreachable)
		dirty := n.dirty
		n.dirty = false
		n.mu.Unlock()

		var err error
		if dirty {
			err = n.apply(ctx, d)
		}

		if ctx.Err() != nil {
			return nil
		}

		retry = nil
		n.mu.Lock()
		before := n.status
		n.status.err = err
		if err == nil {
			n.status.applied = d.Version
		} else {
			n.dirty = true
		}

		if n.status.applied != before.applied || err != nil || before.err != nil {
			close(n.changed)
			n.changed = make(chan struct{})
		}
		n.mu.Unlock()

		if err == nil {
			if dirty {
				select {
				case n.updated <- struct{}{}:
				default:
				}
			}

			backoff = minApplyBackoff
			continue
		}

		log.Error("the network cannot be brought to what is desired", "version", d.Version, "error", err, "again", backoff)
		retry = time.After(backoff)
		backoff = min(2*backoff, maxApplyBackoff)
	}
}

func (n *networkApplier) apply(ctx context.Context, d network.Desired) error {
	ctx, cancel := context.WithTimeout(ctx, applyTimeout)
	defer cancel()
	return n.net.Apply(ctx, d)
}
