//go:build !race

package link

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"
)

// slowCPU serves its users one at a time, in the order of arrival.
type slowCPU chan struct{}

func (cpu slowCPU) use(d time.Duration) {
	cpu <- struct{}{}
	<-time.After(d)
	<-cpu
}

// starvedWire makes a server pay for its half of each handshake.
type starvedWire struct {
	*wire
	pay func()
}

func (w starvedWire) Accept() (net.Conn, error) {
	c, err := w.wire.Accept()
	return starvedConn{c, sync.OnceFunc(w.pay)}, err
}

type starvedConn struct {
	net.Conn
	pay func()
}

func (c starvedConn) Write(p []byte) (int, error) {
	const handshakeRecord = 22
	if p[0] == handshakeRecord {
		c.pay()
	}
	return c.Conn.Write(p)
}

func TestAStarvedServerGetsThroughAStorm(t *testing.T) {
	const (
		nodes    = 50
		cost     = 300 * time.Millisecond
		patience = 3 * time.Second
	)
	inBubble(t, func(t *testing.T) {
		s, w, cpu := newSwarm(t, "sw1"), newWire(), make(slowCPU, 1)
		listener := starvedWire{w, func() { cpu.use(cost) }}
		srv, err := NewServer(ServerConfig{Identity: s.manager("m1"), Listener: listener, Log: discardLog})
		if err != nil {
			t.Fatal(err)
		}

		srv.gate.batch, srv.gate.yield = 2, func() {
			<-time.After(time.Millisecond) // the batch reaches the CPU first
			cpu.use(0)
		}
		var running, dialing sync.WaitGroup
		running.Go(func() { _ = srv.Run(t.Context()) })
		t.Cleanup(running.Wait)

		cfg := DialConfig{Identity: s.worker("w1"), Dial: w.dial, Log: discardLog}
		deadline := time.Now().Add(3 * nodes * cost)
		for i := range nodes {
			dialing.Go(func() {
				for linked := false; !linked && time.Now().Before(deadline); {
					<-time.After(time.Duration(i+1) * time.Second / nodes)
					ctx, cancel := context.WithTimeout(t.Context(), patience)
					_, err := Dial(ctx, w.Addr().String(), cfg)
					cancel()
					linked = err == nil
				}
			})
		}

		<-time.After(2 * patience)
		if !srv.IsCrowded() {
			t.Error("the server does not know that it keeps nodes out")
		}

		dialing.Wait()
		<-time.After(2 * crowdMemory)
		if got := len(srv.Links()); got != nodes || srv.IsCrowded() {
			t.Errorf("%d of %d nodes have a link; crowded: %v", got, nodes, srv.IsCrowded())
		}
	})
}

func TestANodeThatFindsNoRoomIsHeldBack(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s, w := newSwarm(t, "sw1"), newWire()
		srv := startServer(t, ServerConfig{Identity: s.manager("m1"), Listener: w})
		srv.gate.waiting = make([]chan struct{}, maxWaiting)

		began := time.Now()
		cfg := DialConfig{Identity: s.worker("w1"), Dial: w.dial, ConnectBy: began.Add(parkTime / 2)}
		_, err := Dial(t.Context(), w.Addr().String(), cfg)
		if took := time.Since(began); err == nil || took != parkTime || !srv.IsCrowded() {
			t.Errorf("got %v after %v, want an error after %v; crowded: %v", err, took, parkTime, srv.IsCrowded())
		}
	})
}

func TestAStartingServerAdmitsFewLinks(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s, w := newSwarm(t, "sw1"), newWire()
		startServer(t, ServerConfig{Identity: s.manager("m1"), Listener: w, IsStarting: func() bool { return true }})

		began := time.Now()
		for range 3 {
			mustDial(t, w.Addr().String(), DialConfig{Identity: s.worker("w1"), Dial: w.dial})
		}
		if took := time.Since(began); took != 2*startingPause {
			t.Errorf("three links in a row took %v, want %v", took, 2*startingPause)
		}
	})
}
