package sockets

import (
	"net"
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/test/need"
)

func TestTheKernelsAnswerAndItsTablesHaveTheSameListeners(t *testing.T) {
	need.Root(t)

	var want []netip.AddrPort
	for _, addr := range []string{"0.0.0.0:80", "127.0.0.11:53", "[::]:8080", "[::1]:443"} {
		want = append(want, netip.MustParseAddrPort(addr))
	}

	err := inNewNamespace(func() {
		for _, addr := range want {
			network := map[bool]string{true: "tcp4", false: "tcp"}[addr.Addr().Is4()]
			listener, err := net.Listen(network, addr.String())
			if err != nil {
				t.Error(err)
				return
			}
			defer listener.Close()
		}

		conn, err := net.Dial("tcp", "127.0.0.1:80") // neither of its ends is a listener
		if err != nil {
			t.Error(err)
			return
		}
		defer conn.Close()

		ways := map[string]func(int) ([]netip.AddrPort, error){"sock_diag": queryListeners, "/proc": readAllListeners}
		for name, list := range ways {
			got, err := list(unix.Gettid())
			slices.SortFunc(got, netip.AddrPort.Compare)
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("%s: got %v, %v; want %v", name, got, err, want)
			}
		}
	})
	if err != nil {
		t.Fatal(err)
	}

	if _, err := ListTCP(1 << 30); err == nil {
		t.Error("got no error for a process that does not exist")
	}
}
