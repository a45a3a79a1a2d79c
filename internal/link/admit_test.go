package link

import (
	"errors"
	"sync/atomic"
	"testing"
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

	l := mustDial(t, srv.Addr().String(), DialConfig{Identity: s.worker("w1")})
	if resp, err := l.Client().Get("http://peer/"); err == nil {
		resp.Body.Close()
		t.Error("the removed node was served")
	}
}
