package sockets

import (
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"syscall"
	"testing"

	"shoal.dev/shoal/test/need"
)

func TestListConnections(t *testing.T) {
	need.Root(t)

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

	if _, err := client.Write([]byte("hello")); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(server, make([]byte, 2)); err != nil {
		t.Fatal(err)
	}

	all, err := ListConnections(os.Getpid())
	if err != nil {
		t.Fatal(err)
	}

	for conn, want := range map[net.Conn]Connection{
		server: {IsInbound: true, HasReceived: true, Unread: 3},
		client: {HasSent: true},
	} {
		want.Local = conn.LocalAddr().(*net.TCPAddr).AddrPort()
		want.Remote = conn.RemoteAddr().(*net.TCPAddr).AddrPort()
		isWanted := func(c Connection) bool {
			c.SinceSent, c.SinceReceived, c.Unacknowledged, c.family, c.id = 0, 0, 0, 0, want.id
			return c == want
		}
		if !slices.ContainsFunc(all, isWanted) {
			t.Fatalf("got %+v, want %+v among them", all, want)
		}
	}

	i := slices.IndexFunc(all, func(c Connection) bool { return c.Remote.String() == client.LocalAddr().String() })
	switch err := ResetConnection(os.Getpid(), all[i]); {
	case errors.Is(err, errors.ErrUnsupported):
		t.Skip("the kernel cannot end connections")
	case err != nil:
		t.Fatal(err)
	}
	if _, err := client.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("got %v, want a reset", err)
	}
}
