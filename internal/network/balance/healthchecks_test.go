package balance

import (
	"net"
	"net/netip"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/test/need"
)

func TestAHealthCheckNeverReachesTheServer(t *testing.T) {
	need.Programs(t, "ip")
	h, far := newHost(t), newHost(t)
	h.must(far.cfg.NetNS.Do(func() error {
		h.run("", "ip", "link", "add", "eth0", "up", "type", "veth", "peer", "eth0", "netns", strconv.Itoa(unix.Gettid()))
		return nil
	}))
	h.run("", "ip", "address", "add", "192.0.2.1/24", "dev", "eth0")
	far.run("link set eth0 up\naddress add 192.0.2.2/24 dev eth0\naddress add 192.0.2.3/24 dev eth0\n", "ip", "-batch", "-")

	const checker, client = "192.0.2.2", "192.0.2.3"
	s := alone()
	s.PortLists = []network.PortList{{Port: network.HostPort{Protocol: "tcp", Port: 80}, From: client, IsListener: true}}
	h.apply(s)
	s.HealthCheckers = []netip.Prefix{prefix("192.0.2.0/24")}
	h.apply(s)
	newHost(t).load(h.run("", "nft", "list", "ruleset"))

	var server *net.TCPListener
	h.must(h.cfg.NetNS.Do(func() (err error) {
		server, err = net.ListenTCP("tcp4", &net.TCPAddr{Port: 80})
		return err
	}))
	defer server.Close()

	for _, from := range []string{checker, client} {
		h.must(far.cfg.NetNS.Do(func() error {
			dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}, Timeout: time.Minute}
			conn, err := dialer.Dial("tcp4", "192.0.2.1:80")
			if err != nil {
				return err
			}

			t.Cleanup(func() { conn.Close() })
			_, err = conn.Write([]byte("hello"))
			return err
		}))
	}

	h.must(server.SetDeadline(time.Now().Add(time.Minute)))
	first, err := server.Accept()
	h.must(err)
	defer first.Close()

	if got := first.RemoteAddr().(*net.TCPAddr).IP.String(); got != client {
		t.Errorf("the server's first connection is from %s, want %s", got, client)
	}
}
