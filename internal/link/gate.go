package link

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"time"
)

const (
	// handshakesPerCPU is how many handshakes begin, for each CPU, before all other work has had a turn.
	handshakesPerCPU = 2
	// maxGateWait is how long a handshake may wait to begin. By then a node has given up.
	maxGateWait = 3 * time.Second
	// crowdMemory is how long a node that was turned away may take to be turned away again.
	crowdMemory = maxGateWait + 2*time.Second
)

var errCrowded = errors.New("too many nodes are connecting at once")

// handshakeGate lets links begin only as fast as the process gets through its other work. Thousands of handshakes
// that shared the CPU would all finish after their nodes had given up, and starve the open links meanwhile.
//
// The newest goes first, since it has the most time left. No peer holds a turn, so a slow one delays nobody.
type handshakeGate struct {
	yield func() // returns when the goroutines that were waiting for the CPU have had it
	batch int
	wake  chan struct{} // capacity 1

	mu           sync.Mutex
	waiting      []chan struct{} // the newest last
	turnedAwayAt time.Time
}

func newHandshakeGate() *handshakeGate {
	return &handshakeGate{
		yield: runtime.Gosched,
		batch: handshakesPerCPU * runtime.GOMAXPROCS(0),
		wake:  make(chan struct{}, 1),
	}
}

// run admits handshakes until ctx is done.
func (g *handshakeGate) run(ctx context.Context) {
	for {
		select {
		case <-g.wake:
		case <-ctx.Done():
			return
		}

		for g.admitBatch() {
			g.yield()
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

// wait waits until a handshake may begin, for at most maxGateWait.
func (g *handshakeGate) wait(ctx context.Context) error {
	turn := make(chan struct{})
	g.mu.Lock()
	g.waiting = append(g.waiting, turn)
	g.mu.Unlock()

	select {
	case g.wake <- struct{}{}:
	default:
	}

	select {
	case <-turn:
		return nil
	case <-time.After(maxGateWait):
	case <-ctx.Done():
	}

	g.mu.Lock()
	defer g.mu.Unlock()

	g.waiting = slices.DeleteFunc(g.waiting, func(c chan struct{}) bool { return c == turn })
	g.turnedAwayAt = time.Now()
	return errCrowded
}

// IsCrowded reports whether the server has just turned a node away for lack of time.
func (s *Server) IsCrowded() bool {
	s.gate.mu.Lock()
	defer s.gate.mu.Unlock()
	return time.Since(s.gate.turnedAwayAt) < crowdMemory
}
