package link

import (
	"net"
	"testing"
	"time"
)

func TestUnreadDataIsNoSilence(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	peer, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer peer.Close()

	c, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	if _, err := peer.Write([]byte{0}); err != nil {
		t.Fatal(err)
	}

	starved := &trackedConn{Conn: c, createdAt: time.Now().Add(-2 * time.Hour)}
	if got := starved.silence(time.Hour); got >= time.Hour {
		t.Errorf("a peer that has just written counts as silent for %v", got)
	}
}
