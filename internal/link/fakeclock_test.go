//go:build !race

package link

import (
	"context"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// inBubble runs fn in a synctest bubble. yamux keeps timers in a global sync.Pool, and none may enter or leave a
// bubble; two garbage collections empty the pool.
func inBubble(t *testing.T, fn func(*testing.T)) {
	emptyPools := func() {
		runtime.GC()
		runtime.GC()
	}

	emptyPools()
	defer emptyPools()
	synctest.Test(t, fn)
}

// wire is an in-memory network with one listener.
type wire struct {
	accepted chan net.Conn
	closed   chan struct{}
	closing  sync.Once
	isCut    atomic.Bool // all data is lost, and neither end learns that the other has closed
	writes   atomic.Int64
}

func newWire() *wire { return &wire{accepted: make(chan net.Conn), closed: make(chan struct{})} }

func (w *wire) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 2377} }

func (w *wire) Close() error {
	w.closing.Do(func() { close(w.closed) })
	return nil
}

func (w *wire) Accept() (net.Conn, error) {
	select {
	case conn := <-w.accepted:
		return conn, nil
	case <-w.closed:
		return nil, net.ErrClosed
	}
}

func (w *wire) dial(context.Context, string) (net.Conn, error) {
	client, near := net.Pipe()
	server, far := net.Pipe()
	go w.carry(near, far)
	go w.carry(far, near)

	w.accepted <- server
	return client, nil
}

func (w *wire) carry(from, to net.Conn) {
	buf := make([]byte, 32<<10)
	for {
		n, err := from.Read(buf)
		switch {
		case err != nil && w.isCut.Load():
			return
		case err != nil:
			to.Close()
			return
		case !w.isCut.Load():
			w.writes.Add(1)
			_, _ = to.Write(buf[:n]) // the other direction notices a closed end
		}
	}
}

func TestADeadPeerIsNoticedAtBothEnds(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s, w := newSwarm(t, "sw1"), newWire()
		srv := startServer(t, ServerConfig{Identity: s.manager("m1"), Listener: w, Handler: echoPeer})
		l := mustDial(t, w.Addr().String(), DialConfig{Identity: s.worker("w1"), Dial: w.dial})
		synctest.Wait()
		serverLink, _ := srv.Link("w1")

		<-time.After(10 * defaultDeadTimeout)
		if l.Err() != nil || serverLink.Err() != nil {
			t.Fatalf("an idle link died: %v, %v", l.Err(), serverLink.Err())
		}

		w.isCut.Store(true)
		began := time.Now()
		if _, err := l.Client().Get("http://peer/"); err == nil {
			t.Error("the request under way did not fail")
		}

		for _, end := range []*Link{l, serverLink} {
			<-end.Done()
			if d := time.Since(began); d < defaultDeadTimeout/2 || d > 2*defaultDeadTimeout {
				t.Errorf("noticed after %s", d)
			}
			if err := end.Err(); !strings.Contains(err.Error(), "has been silent for") {
				t.Errorf("Err: %v", err)
			}
		}

		synctest.Wait()
		if _, ok := srv.Link("w1"); ok {
			t.Error("the server still has the link")
		}
	})
}

func TestTrafficReplacesKeepAlives(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s, w := newSwarm(t, "sw1"), newWire()
		startServer(t, ServerConfig{Identity: s.manager("m1"), Listener: w, Handler: echoPeer})
		l := mustDial(t, w.Addr().String(), DialConfig{Identity: s.worker("w1"), Dial: w.dial})
		get(t, l, "/") // opens the stream
		synctest.Wait()

		const requests = 20
		w.writes.Store(0)
		for range requests {
			<-time.After(time.Second + 100*time.Millisecond) // an idle manager's frames, a little late
			get(t, l, "/")
		}

		if got := w.writes.Load(); got != 2*requests {
			t.Errorf("%d requests and their responses took %d writes", requests, got)
		}
	})
}

func TestAnImpatientPeerGetsKeepAlivesInTime(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s, w := newSwarm(t, "sw1"), newWire()
		startServer(t, ServerConfig{Identity: s.manager("m1"), Listener: w, DeadTimeout: keepAliveInterval / 4})
		l := mustDial(t, w.Addr().String(), DialConfig{Identity: s.worker("w1"), Dial: w.dial})

		<-time.After(10 * keepAliveInterval)
		if err := l.Err(); err != nil {
			t.Error(err)
		}
	})
}

func TestARenewedCertificateCountsForNewConnections(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s, w := newSwarm(t, "sw1"), newWire()
		manager := s.manager("m1")
		worker := s.nodeAt("w1", swarm.NodeRoleWorker, time.Minute, time.Now())
		srv := startServer(t, ServerConfig{Identity: manager, Listener: w, Handler: echoPeer})
		first := mustDial(t, w.Addr().String(), DialConfig{Identity: worker, Dial: w.dial})

		manager.Set(s.manager("m1").Get())
		worker.Set(s.worker("w1").Get())
		second := mustDial(t, w.Addr().String(), DialConfig{Identity: worker, Dial: w.dial})

		<-time.After(2 * time.Minute)
		if first.Err() == nil {
			t.Error("a link outlives its certificate")
		}
		if got := get(t, second, "/"); got != "sw1/w1/worker" || len(srv.Links()) != 1 {
			t.Errorf("got %q, and the server has %d links", got, len(srv.Links()))
		}
	})
}
