package link

import (
	"context"
	"errors"
	"net"
	"runtime"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// handshakesPerCPU is how many handshakes begin, for each CPU, before all other work has had a turn.
	handshakesPerCPU = 2
	// startingPause is the time between those batches while the server is starting.
	startingPause = 250 * time.Millisecond
	// maxGateWait is how long a handshake may wait to begin. It leaves some of handshakeTimeout to finish.
	maxGateWait = 7 * time.Second
	// maxWaiting limits the waiting handshakes, so that some of maxConns are left for Raft.
	maxWaiting = maxConns * 3 / 4
	// Up to maxParked further connections are held for parkTime, since a node reconnects at once when its connection is
	// closed.
	maxParked = 10_000
	parkTime  = 2 * time.Second
	// A server is crowded while a handshake has waited for crowdWait, and for crowdMemory afterwards.
	crowdWait   = time.Second
	crowdMemory = 5 * time.Second
)

var errCrowded = errors.New("too many nodes are connecting at once")

// handshakeGate lets links begin only as fast as the process gets through its other work. Thousands of handshakes
// that shared the CPU would all finish after their nodes had given up, and starve the open links meanwhile.
//
// The newest goes first, since it has the most time left. No peer holds a turn, so a slow one delays nobody.
type handshakeGate struct {
	yield  func() // returns when the goroutines that were waiting for the CPU have had it
	batch  int
	wake   chan struct{} // capacity 1
	parked chan struct{} // a semaphore of maxParked

	mu        sync.Mutex
	waiting   []chan struct{} // the newest last
	crowdedAt time.Time
}

func newHandshakeGate() *handshakeGate {
	return &handshakeGate{
		yield:  runtime.Gosched,
		batch:  handshakesPerCPU * runtime.GOMAXPROCS(0),
		parked: make(chan struct{}, maxParked),
		wake:   make(chan struct{}, 1),
	}
}

// run admits handshakes until ctx is done. isStarting may be nil.
func (g *handshakeGate) run(ctx context.Context, isStarting func() bool) {
	for {
		select {
		case <-g.wake:
		case <-ctx.Done():
			return
		}

		for g.admitBatch() {
			g.yield()
			if isStarting == nil || !isStarting() {
				continue
			}

			if wait.Sleep(ctx, startingPause) != nil {
				return
			}
		}
	}
}

// admitBatch lets the newest handshakes begin, and reports whether there were any.
func (g *handshakeGate) admitBatch() bool {
	g.mu.Lock()
	defer g.mu.Unlock()

	all := len(g.waiting)
	rest := max(0, all-g.batch)
	for _, turn := range g.waiting[rest:] {
		close(turn)
	}

	g.waiting = slices.Delete(g.waiting, rest, all)
	return all > 0
}

// wait waits until a handshake may begin, for at most maxGateWait. It returns errCrowded if too many wait already.
func (g *handshakeGate) wait(ctx context.Context) error {
	turn := make(chan struct{})
	if !g.enter(turn) {
		return errCrowded
	}

	ctx, cancel := context.WithTimeout(ctx, maxGateWait)
	defer cancel()

	for overdue := time.After(crowdWait); ; overdue = time.After(crowdMemory) {
		select {
		case <-turn:
			return nil
		case <-overdue:
			g.mu.Lock()
			g.crowdedAt = time.Now()
			g.mu.Unlock()
		case <-ctx.Done():
			g.mu.Lock()
			g.waiting = slices.DeleteFunc(g.waiting, func(c chan struct{}) bool { return c == turn })
			g.mu.Unlock()
			return context.Cause(ctx)
		}
	}
}

// enter adds a handshake to those that wait, and reports whether there was room.
func (g *handshakeGate) enter(turn chan struct{}) bool {
	g.mu.Lock()
	defer g.mu.Unlock()

	if len(g.waiting) >= maxWaiting {
		g.crowdedAt = time.Now()
		return false
	}

	g.waiting = append(g.waiting, turn)
	wait.Wake(g.wake)

	return true
}

// park closes a connection that has found no room, after parkTime unless too many are held.
func (g *handshakeGate) park(c net.Conn) {
	select {
	case g.parked <- struct{}{}:
		time.AfterFunc(parkTime, func() {
			_ = c.Close()
			<-g.parked
		})
	default:
		_ = c.Close()
	}
}

// admit returns nil when the handshake on c may begin. A peer that has given up meanwhile costs no signature.
func (g *handshakeGate) admit(ctx context.Context, c *trackedConn) error {
	if err := g.wait(ctx); err != nil {
		_ = c.SetWriteDeadline(pastDeadline) // send no TLS alert, which would make the peer reconnect at once
		return err
	}

	if info := c.kernelState(); info != nil && info.State != unix.BPF_TCP_ESTABLISHED {
		return errors.New("the peer has given up")
	}
	return nil
}

// IsCrowded reports whether the server has just kept a node waiting for lack of time.
func (s *Server) IsCrowded() bool {
	s.gate.mu.Lock()
	defer s.gate.mu.Unlock()
	return time.Since(s.gate.crowdedAt) < crowdMemory
}
