package link

import (
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

func TestANodeIsRemovedWhileItConnects(t *testing.T) {
	var removed atomic.Bool
	s := newSwarm(t, "sw1")
	srv := startServer(t, ServerConfig{Identity: s.manager("m1"), Handler: echoPeer, Admit: func(Peer) error {
		if removed.Swap(true) {
			return errors.New("removed")
		}

		return nil
	}})

	l, err := Dial(t.Context(), srv.Addr().String(), DialConfig{Identity: s.worker("w1"), Log: discardLog})
	if err != nil && removed.Load() {
		return // the manager was quicker
	}
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	if resp, err := l.Client().Get("http://peer/"); err == nil {
		resp.Body.Close()
		t.Error("the removed node was served")
	}
}

func TestConnectionsWithoutACertificateAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := newJoinServer(nil, discardLog)
		go j.run(t.Context())

		var clients []net.Conn
		connect := func() error {
			client, server := net.Pipe()
			clients = append(clients, client)
			return j.serveConn(t.Context(), server)
		}

		for i := range maxHostConns + 1 {
			if err := connect(); (err == nil) != (i < maxHostConns) {
				t.Fatalf("connection %d: %v", i, err)
			}
		}

		clients[0].Close()
		synctest.Wait()
		if err := connect(); err != nil {
			t.Errorf("after one was closed: %v", err)
		}

		synctest.Wait()
	})
}
