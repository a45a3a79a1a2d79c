package netns_test

import (
	"errors"
	"net"
	"testing"

	"github.com/vishvananda/netlink"

	"shoal.dev/shoal/internal/network/netns"
)

func TestCountConnections(t *testing.T) {
	path := mountPoint(t)
	must(t, netns.Create(path, func() error {
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			return err
		}
		return netlink.LinkSetUp(lo)
	}))

	ns, err := netns.Open(path)
	must(t, err)
	defer ns.Close()

	wantCount := func(when string, want uint64) {
		t.Helper()
		accepted, opened, err := netns.CountConnections(path)
		if err != nil || accepted != want || opened != want {
			t.Fatalf("%s: got %d accepted, %d opened and the error %v, want %d of each", when, accepted, opened, err, want)
		}
	}

	var listener net.Listener
	must(t, ns.Do(func() (err error) {
		if _, err := net.Dial("tcp", "127.0.0.1:81"); err == nil {
			return errors.New("a closed port has accepted a connection")
		}

		listener, err = net.Listen("tcp", "127.0.0.1:80")
		return err
	}))
	wantCount("after a refused connection", 0)

	must(t, ns.Do(func() error {
		client, err := net.Dial("tcp", "127.0.0.1:80")
		if err != nil {
			return err
		}

		server, err := listener.Accept()
		if err != nil {
			return err
		}
		return errors.Join(server.Close(), client.Close(), listener.Close())
	}))
	wantCount("after all sockets are closed", 1)
}
