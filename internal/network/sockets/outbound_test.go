package sockets

import (
	"net"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/test/need"
)

func TestReadOutboundTellsAPoolFromAnUnansweredRequest(t *testing.T) {
	need.Root(t)

	// Another test may have left the process's first thread in a namespace of its own.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()

	client, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	server, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()

	send := func(from, to net.Conn) {
		if _, err := from.Write([]byte{1}); err != nil {
			t.Fatal(err)
		}
		if _, err := to.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
	}

	// The kernel delays an acknowledgment by 200 ms at most, and changes nothing after that.
	readAtRest := func() Outbound {
		isClient := func(s socket) bool { return int(s.remotePort) == listener.Addr().(*net.TCPAddr).Port }
		for tick := time.Tick(50 * time.Millisecond); ; <-tick {
			out, err := describeOutbound(unix.Gettid(), isClient)
			if err != nil || !out.IsOpen {
				t.Fatalf("got %+v and %v, want an open connection", out, err)
			}
			if out.QuietFor > 300*time.Millisecond {
				return out
			}
		}
	}

	for range 2 {
		send(client, server)
		send(server, client)
	}
	if got := readAtRest(); got.AwaitsAnswer {
		t.Errorf("got %+v after the answer, want no wait", got)
	}

	send(client, server)
	send(server, client)
	send(client, server)
	if got := readAtRest(); !got.AwaitsAnswer || len(got.Awaited) != 1 {
		t.Errorf("got %+v for a request right after an answer, want a wait", got)
	}
}
