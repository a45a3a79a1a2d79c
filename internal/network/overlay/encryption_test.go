package overlay

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
)

// buildEncrypter builds shoal-wireguard and returns its path.
func buildEncrypter(t testing.TB) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "shoal-wireguard")
	cmd := exec.Command("go", "build", "-o", path, "shoal.dev/shoal/cmd/shoal-wireguard")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return path
}

// installEncrypter configures shoal-wireguard on all hosts.
func (l *lab) installEncrypter() {
	l.t.Helper()
	program := buildEncrypter(l.t)
	for _, h := range l.hosts {
		h.cfg.Encrypter, h.kernel.cfg.Encrypter = program, program
	}
}

// newEncryptedLab returns a lab and the IDs of its encrypted network 1 and its unencrypted network 2.
func newEncryptedLab(t *testing.T, hosts int) (l *overlayLab, secret, open string) {
	l = newOverlayLab(t, hosts)
	l.installEncrypter()
	secret, open = l.addOverlay(1), l.addOverlay(2)
	l.nets[secret].Encrypted = true
	return l, secret, open
}

// tap captures the packets on the wire between the hosts.
type tap struct {
	mu      sync.Mutex
	packets [][]byte
}

func (l *lab) tap() *tap {
	l.t.Helper()
	fd := -1
	l.must(l.wire.Do(func() (err error) {
		fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK,
			int(binary.NativeEndian.Uint16([]byte{0, unix.ETH_P_ALL})))
		return err
	}))
	file := os.NewFile(uintptr(fd), "tap") // closing it interrupts Read
	w := &tap{}
	l.t.Cleanup(func() { _ = file.Close() })
	go func() {
		buf := make([]byte, 1<<16)
		for {
			n, err := file.Read(buf)
			if err != nil {
				return
			}

			w.mu.Lock()
			w.packets = append(w.packets, bytes.Clone(buf[:n]))
			w.mu.Unlock()
		}
	}()
	return w
}

// count returns the number of packets between hosts that contain text. It ignores the client's traffic.
func (w *tap) count(text string) (n int) {
	w.mu.Lock()
	defer w.mu.Unlock()

	client := netip.MustParseAddr(clientAddr).AsSlice()
	for _, p := range w.packets {
		const addresses = 14 + 12 // offset of the two IPv4 addresses in the frame
		if len(p) > addresses+8 && !bytes.Contains(p[addresses:addresses+8], client) &&
			bytes.Contains(p, []byte(text)) {
			n++
		}
	}

	return n
}

// send sends a line from a namespace and waits for the response.
func (l *lab) send(from *netns.Namespace, to, text string) error {
	c, err := dial(from, "tcp", "", to)
	if err != nil {
		return err
	}
	defer c.Close()

	_ = c.SetDeadline(time.Now().Add(ioTimeout))
	if _, err := fmt.Fprintln(c, text); err != nil {
		return err
	}

	_, _, err = c.readResponse()
	return err
}

// TestEncrypted checks that containers communicate on an encrypted network, with small and large payloads, and that
// no plaintext crosses the wire, even while the daemon or shoal-wireguard is down.
func TestEncrypted(t *testing.T) {
	l, secret, open := newEncryptedLab(t, 2)
	a, b := l.runIn(l.hosts[0], "a", secret, "10.1.1.11"), l.runIn(l.hosts[1], "b", secret, "10.1.1.12")
	pa, _ := l.runIn(l.hosts[0], "pa", open, "10.1.2.11"), l.runIn(l.hosts[1], "pb", open, "10.1.2.12")
	wire := l.tap()
	l.must(l.send(pa.Namespace, "10.1.2.12:80", "said in the open"))
	l.eventually("the wire shows what is not encrypted", func() bool { return wire.count("said in the open") > 0 })
	l.reaches(a, "10.1.1.12", "b", "10.1.1.11")
	l.reaches(b, "10.1.1.11", "a", "10.1.1.12")
	l.must(l.send(a.Namespace, "10.1.1.12:80", strings.Repeat("said in secret ", 5000)))

	wantNoFindings := func() {
		t.Helper()
		for _, h := range l.hosts {
			if found, err := h.kernel.Check(t.Context()); err != nil || len(found) > 0 {
				t.Errorf("nothing was changed on %s, and the check finds %v %v", h.id, found, err)
			}
		}
	}
	wantNoFindings()

	// A connection outlives the daemon and does not wait for it.
	h := l.hosts[0]
	longLived, err := dial(a.Namespace, "tcp", "", "10.1.1.12:80")
	l.must(err)
	defer longLived.Close()
	longLived.timeout = 20 * time.Second // a lost handshake is retried after 5 s
	l.must(h.kernel.Close())
	for range 3 {
		if got, _, err := longLived.query(); got != "b" {
			t.Errorf("while the daemon is down: %q %v", got, err)
		}
	}

	l.open(h)
	l.applyAll()
	if got, _, err := longLived.query(); got != "b" {
		t.Errorf("after its restart: %q %v", got, err)
	}

	wantNoFindings()

	// Rotate the key of each host, then of both at once.
	for _, hosts := range [][]*labHost{l.hosts[:1], l.hosts[1:], l.hosts} {
		before := l.nets[secret].Peers
		for _, h := range hosts {
			l.must(h.kernel.RenewKey())
		}

		wantNoFindings()
		l.change(secret, func(*network.Overlay) {})
		changed := 0
		for i, p := range l.nets[secret].Peers {
			if p.WireGuard.Key != before[i].WireGuard.Key {
				changed++
			}
		}

		if got, _, err := longLived.query(); got != "b" || changed != len(hosts) {
			t.Errorf("after a change of %d keys: %q %v", changed, got, err)
		}

		wantNoFindings()
	}

	// Without shoal-wireguard, no traffic passes until a repair restarts it.
	l.must(h.kernel.enc.link.Stop())
	l.eventually("nothing passes", func() bool { return l.send(a.Namespace, "10.1.1.12:80", "said in secret") != nil })
	l.must(h.kernel.repair(t.Context()))
	l.eventually("it passes again", func() bool { return l.send(a.Namespace, "10.1.1.12:80", "said in secret") == nil })
	// Drift is detected and repaired.
	for _, damage := range []string{
		"ip addr flush dev LINK", "ip link set LINK down", "ip link set LINK mtu 1300",
		"ip route flush dev LINK", "ip link del LINK",
	} {
		l.sh(h.kernel.enc.ns, strings.Fields(strings.ReplaceAll(damage, "LINK", h.kernel.enc.link.Name))...)
		if found, err := h.kernel.Check(t.Context()); err != nil || len(found) == 0 {
			t.Errorf("%s: the check finds %v %v", damage, found, err)
		}

		l.eventually("after "+damage+" it passes again", func() bool {
			return l.send(a.Namespace, "10.1.1.12:80", "said in secret") == nil
		})
		wantNoFindings()
	}

	l.must(netns.Remove(h.kernel.enc.path))
	l.must(h.kernel.repair(t.Context()))
	l.eventually("in a new namespace it passes again", func() bool {
		l.must(h.kernel.repair(t.Context()))
		return l.send(a.Namespace, "10.1.1.12:80", "said in secret") == nil
	})
	if n := wire.count("said in secret"); n > 0 {
		t.Errorf("%d packets of the encrypted network carry plaintext", n)
	}

	// WireGuard is removed with the last container on an encrypted network.
	l.must(h.kernel.Detach(t.Context(), "a"))
	l.change(secret, func(o *network.Overlay) { o.Endpoints = o.Endpoints[1:] })
	if h.kernel.enc.link.Running() || netns.Exists(h.kernel.enc.path) {
		t.Error("WireGuard is still up without an encrypted network")
	}
}

// The agent and doctor ask independently, and neither may take the other's test of the port for its owner.
func TestConcurrentTestsFindThePortFree(t *testing.T) {
	l, _, _ := newEncryptedLab(t, 1)

	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for range 200 {
				if _, err := l.hosts[0].kernel.WireGuardIdentity(); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
}

// TestCannotEncrypt checks that a host without working WireGuard reports the reason, rejects containers on encrypted
// networks, and keeps its other networks working.
func TestCannotEncrypt(t *testing.T) {
	l, secret, open := newEncryptedLab(t, 1)
	h := l.hosts[0]
	var taken net.PacketConn
	l.must(h.Do(func() (err error) {
		taken, err = net.ListenPacket("udp", ":7946")
		return err
	}))
	_, err := h.kernel.WireGuardIdentity()
	const message = "port 7946/udp is in use by process "
	if err == nil || !strings.HasPrefix(err.Error(), message) {
		t.Errorf("the port is taken: %v", err)
	}

	at := netip.MustParseAddr("10.1.1.11")
	l.change(secret, func(o *network.Overlay) { o.Endpoints = []network.Endpoint{{Addr: at, NodeID: h.id}} })
	req := engine.Attachment{Networks: []engine.EndpointRequest{{Network: secret, Addr: at}}}
	if _, err := h.kernel.Attach(t.Context(), "a", req); !errdefs.IsFailedPrecondition(err) ||
		!strings.Contains(err.Error(), "the network is encrypted, which does not work on this node: "+message) {
		t.Errorf("a container on the network: %v", err)
	}

	if found, err := h.kernel.Check(t.Context()); err != nil || len(found) != 1 || found[0].Network != secret ||
		!strings.HasPrefix(found[0].What, "the node cannot encrypt: "+message) {
		t.Errorf("the check finds %v %v", found, err)
	}

	l.runIn(h, "b", open, "10.1.2.11")
	l.must(taken.Close())
	l.must(h.kernel.repair(t.Context()))
	if _, err := h.kernel.WireGuardIdentity(); err != nil {
		t.Errorf("the port is free: %v", err)
	}

	if _, err := h.kernel.Attach(t.Context(), "a", req); err != nil {
		t.Error(err)
	}

	h.kernel.cfg.Encrypter = "/nowhere/shoal-wireguard"
	l.must(h.kernel.Detach(t.Context(), "a"))
	l.change(secret, func(o *network.Overlay) { o.Endpoints = nil })
	if _, err := os.Stat("/sys/module/wireguard"); err == nil {
		t.Skip("this kernel needs no program")
	}

	if _, err := h.kernel.WireGuardIdentity(); err == nil ||
		err.Error() != "the kernel has no WireGuard, and the userspace fallback is unavailable: stat /nowhere/shoal-wireguard: no such file or directory" {
		t.Errorf("the program is missing: %v", err)
	}
}
