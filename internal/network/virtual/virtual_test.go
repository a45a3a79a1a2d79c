package virtual_test

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/ruleset"
	"shoal.dev/shoal/internal/network/virtual"
	"shoal.dev/shoal/test/need"
)

// sandbox is a container's namespace. Addresses on its loopback interface act as tasks, and respond with their
// address.
type sandbox struct {
	t    *testing.T
	ns   *netns.Namespace
	conn *ruleset.Conn
}

var (
	vip   = netip.MustParseAddr("10.1.0.2")
	other = netip.MustParseAddr("10.1.0.3")
	tasks = []netip.Addr{netip.MustParseAddr("10.1.0.11"), netip.MustParseAddr("10.1.0.12"),
		netip.MustParseAddr("10.1.0.13")}
)

// newNamespace returns an empty network namespace that is removed with the test.
func newNamespace(t testing.TB) *netns.Namespace {
	t.Helper()
	path := filepath.Join(t.TempDir(), "ns")
	if err := netns.Create(path, func() error { return nil }); err != nil {
		t.Fatal(err)
	}

	ns, err := netns.Open(path)
	if err := errors.Join(err, netns.Remove(path)); err != nil { // the open descriptor keeps it alive
		t.Fatal(err)
	}

	t.Cleanup(func() { ns.Close() })
	return ns
}

func connect(t testing.TB, ns *netns.Namespace) *ruleset.Conn {
	t.Helper()
	conn, err := ruleset.Connect(ns)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(conn.Close)
	return conn
}

func newSandbox(t *testing.T) *sandbox {
	t.Helper()
	need.Root(t)

	sb := &sandbox{t: t, ns: newNamespace(t)}
	sb.conn = connect(t, sb.ns)
	h, err := sb.ns.Netlink(unix.NETLINK_ROUTE)
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()

	lo, err := h.LinkByName("lo")
	if err != nil {
		t.Fatal(err)
	}

	if err := h.LinkSetUp(lo); err != nil {
		t.Fatal(err)
	}

	// Route the whole subnet to the interface, as in a container, but assign only the tasks' addresses.
	subnet := &net.IPNet{IP: net.IPv4(10, 1, 0, 0).To4(), Mask: net.CIDRMask(24, 32)}
	if err := h.RouteAdd(&netlink.Route{
		LinkIndex: lo.Attrs().Index,
		Dst:       subnet,
		Scope:     netlink.SCOPE_LINK,
	}); err != nil {
		t.Fatal(err)
	}

	for _, a := range tasks {
		ip := &netlink.Addr{IPNet: &net.IPNet{IP: a.AsSlice(), Mask: net.CIDRMask(32, 32)}}
		if err := h.AddrAdd(lo, ip); err != nil {
			t.Fatal(err)
		}

		sb.serve(a)
	}

	return sb
}

// serve responds with a on its TCP and UDP port 80.
func (sb *sandbox) serve(a netip.Addr) {
	at := netip.AddrPortFrom(a, 80)
	err := sb.ns.Do(func() error {
		l, err := net.ListenTCP("tcp4", net.TCPAddrFromAddrPort(at))
		if err != nil {
			return err
		}

		u, err := net.ListenUDP("udp4", net.UDPAddrFromAddrPort(at))
		if err != nil {
			return err
		}

		sb.t.Cleanup(func() { l.Close(); u.Close() })
		go func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}

				go func() { // one line per byte received
					defer c.Close()
					b := make([]byte, 1)
					for {
						if _, err := c.Read(b); err != nil {
							return
						}

						fmt.Fprintln(c, a)
					}
				}()
			}
		}()
		go func() {
			b := make([]byte, 100)
			for {
				_, from, err := u.ReadFrom(b)
				if err != nil {
					return
				}

				u.WriteTo([]byte(a.String()), from)
			}
		}()
		return nil
	})
	if err != nil {
		sb.t.Fatal(err)
	}
}

func (sb *sandbox) apply(vips ...network.VIP) {
	sb.t.Helper()
	if err := virtual.Apply(sb.conn, vips); err != nil {
		sb.t.Fatal(err)
	}
}

func (sb *sandbox) dial(proto string, to netip.Addr) (c net.Conn, err error) {
	err = sb.ns.Do(func() (err error) {
		c, err = net.DialTimeout(proto, netip.AddrPortFrom(to, 80).String(), 2*time.Second)
		return err
	})
	return c, err
}

// query sends one byte and returns the response.
func query(c net.Conn) (string, error) {
	c.SetDeadline(time.Now().Add(time.Minute))
	if _, err := c.Write([]byte("?")); err != nil {
		return "", err
	}
	b := make([]byte, 100)
	n, err := c.Read(b)
	return strings.TrimSpace(string(b[:n])), err
}

// sampleBackends opens n connections and counts them by backend.
func (sb *sandbox) sampleBackends(proto string, to netip.Addr, n int) map[string]int {
	sb.t.Helper()
	got := map[string]int{}
	for range n {
		c, err := sb.dial(proto, to)
		if err != nil {
			sb.t.Fatal(err)
		}

		answer, err := query(c)
		c.Close()
		if err != nil {
			sb.t.Fatal(err)
		}

		got[answer]++
	}

	return got
}

// TestSticky checks that a container keeps its backend when another backend is removed.
func TestSticky(t *testing.T) {
	sb := newSandbox(t)
	sb.apply(network.VIP{Addr: vip, Backends: tasks, Sticky: true})
	got := sb.sampleBackends("tcp4", vip, 20)
	if len(got) != 1 {
		t.Fatalf("connections went to %v", got)
	}

	left := slices.Clone(tasks)
	for i, a := range tasks {
		if got[a.String()] == 0 {
			left = slices.Delete(left, i, i+1)
			break
		}
	}

	if err := virtual.Change(sb.conn, []network.VIP{{Addr: vip, Backends: tasks, Sticky: true}}, []network.VIP{{
		Addr:     vip,
		Backends: left,
		Sticky:   true,
	}}); err != nil {
		t.Fatal(err)
	}

	if now := sb.sampleBackends("udp4", vip, 20); len(now) != 1 || now[slices.Collect(maps.Keys(got))[0]] == 0 {
		t.Errorf("%v before another backend went, %v after", got, now)
	}
}

func TestNewConnectionsAreSpread(t *testing.T) {
	sb := newSandbox(t)
	sb.apply(network.VIP{Addr: vip, Backends: tasks}, network.VIP{Addr: other, Backends: tasks[:1]})
	for _, proto := range []string{"tcp4", "udp4"} {
		got := sb.sampleBackends(proto, vip, 300)
		for _, a := range tasks {
			if n := got[a.String()]; n < 60 || n > 140 { // 100 each; six standard deviations are 49
				t.Errorf("%s: %d of 300 connections went to %s: %v", proto, n, a, got)
			}
		}

		if got := sb.sampleBackends(proto, other, 20); got[tasks[0].String()] != 20 {
			t.Errorf("%s: the other service: %v", proto, got)
		}
	}

	sb.apply(network.VIP{Addr: vip, Backends: tasks[1:2]})
	if got := sb.sampleBackends("tcp4", vip, 20); got[tasks[1].String()] != 20 {
		t.Errorf("after a change: %v", got)
	}
}

func TestAConnectionStaysWithItsBackendAndADatagramMoves(t *testing.T) {
	sb := newSandbox(t)
	sb.apply(network.VIP{Addr: vip, Backends: tasks[:1]})
	tcp, err := sb.dial("tcp4", vip)
	if err != nil {
		t.Fatal(err)
	}
	defer tcp.Close()

	udp, err := sb.dial("udp4", vip)
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()

	for _, c := range []net.Conn{tcp, udp} {
		if a, err := query(c); a != tasks[0].String() {
			t.Fatal(a, err)
		}
	}

	sb.apply(network.VIP{Addr: vip, Backends: tasks[2:]})
	if a, err := query(tcp); a != tasks[0].String() {
		t.Errorf("the connection went to %q: %v", a, err)
	}

	if a, err := query(udp); a != tasks[2].String() {
		t.Errorf("the next datagram went to %q: %v", a, err)
	}

	// Flows must move whether they began before or after the table was last rewritten.
	sb.apply(network.VIP{Addr: vip, Backends: tasks[1:]})
	later, err := sb.dial("udp4", other)
	if err != nil {
		t.Fatal(err)
	}
	defer later.Close()

	old := []network.VIP{{Addr: vip, Backends: tasks[1:]}}
	for _, next := range [][]network.VIP{
		{{Addr: vip, Backends: tasks[1:]}, {Addr: other, Backends: tasks[:1]}},
		{{Addr: vip, Backends: tasks[1:2]}, {Addr: other, Backends: tasks[:1]}},
		{{Addr: vip, Backends: tasks[:1]}, {Addr: other, Backends: tasks[2:]}},
	} {
		if err := virtual.Change(sb.conn, old, next); err != nil {
			t.Fatal(err)
		}

		old = next
		for i, c := range []net.Conn{udp, later} {
			if a, err := query(c); !slices.Contains(next[i].Backends, netip.MustParseAddr(cmp.Or(a, "0.0.0.0"))) {
				t.Errorf("a datagram to %s went to %q and not to %v: %v", next[i].Addr, a, next[i].Backends, err)
			}
		}
	}
}

func TestWithoutABackendConnectionsAreRefusedAtOnce(t *testing.T) {
	sb := newSandbox(t)
	sb.apply(network.VIP{Addr: vip})
	if c, err := sb.dial("tcp4", vip); !errors.Is(err, unix.ECONNREFUSED) {
		t.Errorf("%v, %v", c, err)
	}

	udp, err := sb.dial("udp4", vip)
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()

	if _, err := query(udp); err == nil || errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, io.EOF) {
		t.Errorf("a datagram: %v", err)
	}

	sb.apply(network.VIP{Addr: vip, Backends: tasks})
	sb.sampleBackends("tcp4", vip, 5)
}

// TestNoConnectionIsLostWhileBackendsChange connects in a tight loop while the table is replaced and updated.
func TestNoConnectionIsLostWhileBackendsChange(t *testing.T) {
	sb := newSandbox(t)
	sb.apply(network.VIP{Addr: vip, Backends: tasks})
	done := make(chan error, 2)
	stop := make(chan struct{})
	for range cap(done) {
		go func() {
			for {
				select {
				case <-stop:
					done <- nil
					return
				default:
				}

				c, err := sb.dial("tcp4", vip)
				if err == nil {
					_, err = query(c)
					_ = c.(*net.TCPConn).SetLinger(0) // no port stays in TIME_WAIT
					c.Close()
				}
				if err != nil {
					done <- err
					return
				}
			}
		}()
	}

	for i := range 60 {
		sb.apply(network.VIP{Addr: other, Backends: tasks[:1]}, network.VIP{Addr: vip, Backends: tasks[i%2:]})
	}

	states := [][]network.VIP{{{Addr: vip, Backends: tasks}}, {{Addr: vip, Backends: []netip.Addr{tasks[2], tasks[1]}}}}
	sb.apply(states[0]...)
	for i := range 2000 {
		if err := virtual.Change(sb.conn, states[i%2], states[(i+1)%2]); err != nil {
			t.Fatal(err)
		}
	}

	close(stop)
	for range cap(done) {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

func TestNothingIsLeft(t *testing.T) {
	sb := newSandbox(t)
	sb.apply(network.VIP{Addr: vip, Backends: tasks})
	sb.apply()
	sb.apply() // removing a missing table succeeds
	var out []byte
	err := sb.ns.Do(func() (err error) {
		out, err = exec.Command("nft", "list", "ruleset").CombinedOutput()
		return err
	})
	if err != nil || len(out) > 0 {
		t.Errorf("%v: %s", err, out)
	}
}

// TestManyServices applies 1,000 services in one transaction.
func TestManyServices(t *testing.T) {
	sb := newSandbox(t)
	var vips []network.VIP
	for i := range 1000 {
		vips = append(vips, network.VIP{
			Addr:     netip.AddrFrom4([4]byte{10, 2, byte(i / 250), byte(i%250 + 1)}),
			Backends: tasks,
		})
	}

	sb.apply(append(vips, network.VIP{Addr: vip, Backends: tasks})...)
	if got := sb.sampleBackends("tcp", vip, 3); len(got) == 0 {
		t.Error("the last service does not answer")
	}
}

// TestManyTasks applies more backends than fit into one netlink message.
func TestManyTasks(t *testing.T) {
	sb := newSandbox(t)
	v := network.VIP{Addr: vip}
	for i := range 5000 {
		v.Backends = append(v.Backends, tasks[i%len(tasks)])
	}

	sb.apply(v)
	if got := sb.sampleBackends("tcp4", vip, 100); len(got) != len(tasks) {
		t.Errorf("connections went to %v", got)
	}
}

// TestChange compares incremental updates with a full rewrite.
func TestChange(t *testing.T) {
	sb, fresh := newSandbox(t), newSandbox(t)
	third := netip.MustParseAddr("10.1.0.4")
	var old []network.VIP
	for i, vips := range [][]network.VIP{
		{{Addr: vip, Backends: tasks[:1]}},
		{{Addr: vip, Backends: tasks}},
		{{Addr: vip, Backends: tasks}, {Addr: other}},
		{{Addr: vip, Backends: []netip.Addr{tasks[2], tasks[1]}}, {Addr: other}},
		{{Addr: vip, Backends: tasks, Sticky: true}, {Addr: other}},
		{{Addr: vip, Backends: tasks[1:], Sticky: true}, {Addr: other}},
		{{Addr: third, Backends: tasks[1:]}, {Addr: vip}, {Addr: other, Backends: tasks}},
		{{Addr: third, Backends: tasks[1:]}, {Addr: vip, Backends: tasks[:1]}, {Addr: other, Backends: tasks}},
		{{Addr: vip, Backends: tasks[:1]}, {Addr: other}},
		{{Addr: vip, Backends: tasks[:1]}, {Addr: other}},
		nil,
		{{Addr: vip, Backends: tasks}},
	} {
		if err := virtual.Change(sb.conn, old, vips); err != nil {
			t.Fatal(err)
		}

		fresh.apply(vips...)
		if got, want := sb.ruleset(), fresh.ruleset(); !slices.Equal(got, want) {
			t.Fatalf("step %d: %q, want %q", i, got, want)
		}

		for _, v := range vips {
			if len(v.Backends) > 0 {
				for backend := range sb.sampleBackends("tcp4", v.Addr, 5) {
					if !slices.Contains(v.Backends, netip.MustParseAddr(backend)) {
						t.Errorf("step %d: %s answers for %s", i, backend, v.Addr)
					}
				}
			} else if c, err := sb.dial("tcp4", v.Addr); err == nil {
				c.Close()
				t.Errorf("step %d: unexpected response from %s", i, v.Addr)
			}
		}

		old = vips
	}

	// Change recreates a deleted table.
	sb.apply()
	if err := virtual.Change(sb.conn, old, []network.VIP{{Addr: vip, Backends: tasks[:1]}}); err != nil {
		t.Fatal(err)
	}

	sb.sampleBackends("tcp4", vip, 3)
}

// A refused difference would go unseen, since Change then writes a new table.
func TestRandomChangesKeepTheTable(t *testing.T) {
	sb, fresh := newSandbox(t), newSandbox(t)
	old := []network.VIP{{Addr: vip}}
	sb.apply(old...)

	table := virtual.Tables()[0]
	var mark ruleset.Batch
	mark.In(table).AddChain("mark", nil)
	if err := sb.conn.Commit(&mark); err != nil {
		t.Fatal(err)
	}

	random := rand.New(rand.NewPCG(1, 1))
	for step := range 60 {
		var vips []network.VIP
		for _, i := range random.Perm(4)[random.IntN(4):] {
			vips = append(vips, network.VIP{
				Addr:     netip.AddrFrom4([4]byte{10, 1, 0, byte(2 + i)}),
				Backends: tasks[random.IntN(len(tasks)+1):],
				Sticky:   random.IntN(8) == 0,
			})
		}

		fresh.apply(vips...)
		if err := errors.Join(virtual.Change(sb.conn, old, vips), fresh.conn.Commit(&mark)); err != nil {
			t.Fatal(err)
		}
		if got, want := sb.ruleset(), fresh.ruleset(); !slices.Equal(got, want) {
			t.Fatalf("step %d, from %v to %v: %q, want %q", step, old, vips, got, want)
		}

		old = vips
	}
}

// ruleset returns the sorted rules and elements of the namespace's ruleset.
func (sb *sandbox) ruleset() []string {
	sb.t.Helper()
	var out []byte
	err := sb.ns.Do(func() (err error) { out, err = exec.Command("nft", "list", "ruleset").Output(); return err })
	if err != nil {
		sb.t.Fatal(err)
	}
	lines := regexp.MustCompile(`\s*[\n,{}]\s*`).Split(contacted.ReplaceAllString(string(out), ""), -1)
	slices.Sort(lines)
	return lines
}

// contacted matches the set that connections fill.
var contacted = regexp.MustCompile(`(?s)set contacted \{.*?\n\t\}`)
