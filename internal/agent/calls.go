package agent

import (
	"context"
	"slices"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/network"
)

// This file tells the leader whether this node's containers use a service that may sleep.
// See docs/internals/design/sleep.md.

const (
	// callScanInterval is how often open connections are looked at. While a stack waits for their end, or they wait for
	// the stack, it is napScanInterval. Without a connection, nothing is looked at.
	callScanInterval = 5 * time.Second
	napScanInterval  = time.Second
	// callAwaitedTime is how long a stack counts as asked for after a call. A caller that has given up will try again.
	callAwaitedTime = 15 * time.Second
	// napReportTime is how long the node reports that a service has gone to sleep. The leader waits less time for that
	// confirmation, and needs no report afterwards.
	napReportTime = 30 * time.Second
)

// CallWatcher is an optional interface of a [Network]. Without it, a stack with a possible caller here stays awake.
type CallWatcher interface {
	// Calls delivers the ID of a [network.Sleeper] when a caller has sent it a TCP SYN or a UDP datagram. It may leave
	// out a call that closely follows another.
	Calls() <-chan string
	// ScanCalls returns the present connections to the sleepers of the overlays that were last applied, by service ID.
	// It leaves out those without any. Unless it returns [network.CallUnknown], new connections to their held
	// addresses wait.
	ScanCalls(overlays []*network.Overlay) map[string]network.CallState
}

// callTracker remembers when each sleeper on the node's networks was last called.
type callTracker struct {
	net     Network
	watcher CallWatcher     // nil if net is none
	news    chan<- struct{} // triggers an early heartbeat
	timer   *time.Timer     // for the next scan

	applyMu  sync.Mutex // keeps a scan from meeting rules that are half applied
	overlays []*network.Overlay

	mu      sync.Mutex
	callees map[string]*callee // by service ID
	scanAt  time.Time          // zero while timer is stopped
}

type callee struct {
	state  network.CallState
	usedAt time.Time // or when the node began to watch

	nap              uint64
	napAt, awaitedAt time.Time
}

func newCallTracker(n Network, news chan<- struct{}) *callTracker {
	c := &callTracker{net: n, news: news, timer: time.NewTimer(time.Hour)}
	c.watcher, _ = n.(CallWatcher)
	c.timer.Stop()
	return c
}

// apply programs the network, and then looks for connections if a sleeper has changed. So when the node confirms that a
// service sleeps, every connection has either been counted or is waiting.
func (c *callTracker) apply(ctx context.Context, d network.Desired) error {
	if c.watcher == nil {
		return c.net.Apply(ctx, d)
	}

	c.applyMu.Lock()
	defer c.applyMu.Unlock()

	d.Overlays = network.KeepFormerAddrs(c.overlays, d.Overlays)
	err := c.net.Apply(ctx, d)

	isSame := slices.EqualFunc(listSleepers(c.overlays), listSleepers(d.Overlays), network.Sleeper.Equal)
	c.overlays = d.Overlays
	if !isSame {
		c.scan()
	}
	return err
}

func listSleepers(overlays []*network.Overlay) (all []network.Sleeper) {
	for _, o := range overlays {
		all = append(all, o.Sleepers...)
	}
	return all
}

// run follows the calls until ctx is done.
func (c *callTracker) run(ctx context.Context) error {
	if c.watcher == nil {
		return nil
	}

	for calls := c.watcher.Calls(); ; {
		select {
		case id := <-calls:
			c.noteCall(id)
		case <-c.timer.C:
			c.applyMu.Lock()
			c.scan()
			c.applyMu.Unlock()
		case <-ctx.Done():
			return nil
		}
	}
}

func (c *callTracker) noteCall(serviceID string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	// The connection may stay open.
	c.scanWithin(callScanInterval)

	if use := c.callees[serviceID]; use != nil {
		c.noteUse(use, true)
	}
}

// noteUse notes that a service is in use now. The caller must hold c.mu.
func (c *callTracker) noteUse(use *callee, isNewCall bool) {
	use.usedAt = time.Now()
	if !isNewCall || use.nap == 0 {
		return
	}

	if !use.isAwaited() {
		c.signal()
	}
	use.awaitedAt = use.usedAt
}

func (use *callee) isAwaited() bool {
	return !use.awaitedAt.IsZero() && time.Since(use.awaitedAt) < callAwaitedTime
}

func (c *callTracker) signal() { wait.Wake(c.news) }

// scanWithin asks for a scan after d at the latest. The caller must hold c.mu.
func (c *callTracker) scanWithin(d time.Duration) {
	if at := time.Now().Add(d); c.scanAt.IsZero() || at.Before(c.scanAt) {
		c.scanAt = at
		c.timer.Reset(d)
	}
}

// scan brings the callees up to date with c.overlays and their connections. The caller must hold c.applyMu.
func (c *callTracker) scan() {
	c.mu.Lock()
	c.scanAt = time.Time{}
	c.timer.Stop()
	c.mu.Unlock()

	states := c.watcher.ScanCalls(c.overlays)

	c.mu.Lock()
	defer c.mu.Unlock()

	next := map[string]*callee{}
	for _, s := range listSleepers(c.overlays) {
		use := c.callees[s.ServiceID]
		if use == nil {
			use = &callee{usedAt: time.Now()}
		}

		next[s.ServiceID] = use
		c.noteState(use, s.Nap, states[s.ServiceID])
	}
	c.callees = next
}

// noteState notes the result of a scan. The caller must hold c.mu.
func (c *callTracker) noteState(use *callee, nap uint64, state network.CallState) {
	if nap != use.nap {
		use.nap, use.napAt, use.awaitedAt = nap, time.Now(), time.Time{}
	}

	// A connection that has ended may have been open until just now. A caller that is not watched may be waiting.
	if max(use.state, state) != network.NoCall {
		c.noteUse(use, state >= network.CallWaiting)
	}
	if nap != 0 && state != use.state {
		c.signal()
	}
	use.state = state

	switch {
	case state == network.NoCall:
	case nap == 0:
		c.scanWithin(callScanInterval)
	default:
		c.scanWithin(napScanInterval)
	}
}

// describe returns [sleep.Report.Calls]. If there are too many, those that wait or confirm a nap come first.
func (c *callTracker) describe() (calls map[string]sleep.Traffic) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, matches := range []func(*callee) bool{(*callee).isAwaited, (*callee).isFallingAsleep, (*callee).isAwake} {
		for id, use := range c.callees {
			if len(calls) >= sleep.MaxReported || !matches(use) {
				continue
			}
			if calls == nil {
				calls = map[string]sleep.Traffic{}
			}

			calls[id] = sleep.Traffic{
				IdleFor:   time.Since(use.usedAt),
				IsOpen:    use.state != network.NoCall,
				Nap:       use.nap,
				IsAwaited: use.isAwaited(),
			}
		}
	}
	return calls
}

func (use *callee) isFallingAsleep() bool {
	return use.nap != 0 && time.Since(use.napAt) < napReportTime
}

// isAwake reports whether the service is awake, and the node knows its use. The leader treats a service without a
// report as in use.
func (use *callee) isAwake() bool { return use.nap == 0 && use.state != network.CallUnknown }
