package sockets

import (
	"net"
	"slices"
	"testing"
)

func TestHeldBy(t *testing.T) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	port := l.Addr().(*net.TCPAddr).AddrPort().Port()
	isOurs := func(found Listener) bool { return found.Protocol == "tcp" && found.Addr.Port() == port }
	if got := heldBy(readProcessName("/proc/self")); !slices.ContainsFunc(got, isOurs) {
		t.Errorf("got %v, want port %d", got, port)
	}
	if got := heldBy("no such program"); len(got) > 0 {
		t.Errorf("got %v for another program", got)
	}
}
