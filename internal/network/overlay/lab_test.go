package overlay

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/test/need"
)

// lab is a few hosts and an external client on one wire, each in its own network namespace. It does not touch the
// namespace of the test process.
type lab struct {
	t          testing.TB
	wire       *netns.Namespace
	client     *netns.Namespace
	hosts      []*labHost
	containers []*labContainer
	encrypted  bool                          // the routing mesh is encrypted
	describe   func(*labHost, *network.Node) // if set, it completes the nodes of the mesh
}

// labHost is a host with a Kernel of its own.
type labHost struct {
	*netns.Namespace
	id     string
	addr   string // on the wire
	name   string // of its namespace
	cfg    Config
	kernel *Kernel
	ipv6   bool // tunnels go over IPv6
}

// underlay returns the host's tunnel address.
func (h *labHost) underlay() netip.Addr {
	if h.ipv6 {
		return netip.MustParseAddr(h.addr6())
	}
	return netip.MustParseAddr(h.addr)
}

// wireGuardPeer returns the WireGuard identity of the host, which has index i in the lab.
func (h *labHost) wireGuardPeer(i int) network.WireGuardIdentity {
	s, _ := h.kernel.WireGuardIdentity() // the key is valid even if the host cannot encrypt
	s.Index = uint16(i + 1)
	return s
}

// labContainer is a sandbox in which the test process serves TCP and UDP port 80.
type labContainer struct {
	*netns.Namespace
	id       string
	host     *labHost
	ingress  netip.Addr
	addr     netip.Addr
	accepted atomic.Int64
	datagram atomic.Int64
}

const (
	clientAddr = "198.18.77.250"
	labSubnet  = "10.77.0.0/24"
	labSubnet6 = "fd78::/64"
	labVNI     = 4177
)

var labCount atomic.Int64

// newLab creates a lab. It skips the test without root or nft.
func newLab(t testing.TB, hosts int) *lab {
	t.Helper()
	need.Root(t)

	need.Programs(t, "nft")

	l := &lab{t: t}
	prefix := fmt.Sprintf("shoalt-net-%d-%d-", os.Getpid(), labCount.Add(1))
	l.wire = l.newNamespace(prefix + "wire")
	wire := l.handle(l.wire)
	l.must(wire.LinkAdd(&netlink.Bridge{
		LinkAttrs: netlink.LinkAttrs{
			Name:   "br0",
			TxQLen: -1,
		},
		MulticastSnooping: new(bool),
	}))
	br, err := wire.LinkByName("br0")
	l.must(err)
	l.must(wire.LinkSetUp(br))
	plugIn := func(ns *netns.Namespace, port, addr string) {
		v := netlink.NewVeth(netlink.LinkAttrs{Name: port, TxQLen: -1})
		v.PeerName, v.PeerNamespace = "eth0", netlink.NsFd(ns.FD())
		l.must(wire.LinkAdd(v))
		l.must(wire.LinkSetMaster(v, br))
		l.must(wire.LinkSetUp(v))
		h := l.handle(ns)
		iface, err := h.LinkByName("eth0")
		l.must(err)
		l.must(h.AddrAdd(iface, &netlink.Addr{IPNet: ipNet(netip.MustParsePrefix(addr + "/24"))}))
		l.must(h.LinkSetUp(iface))
	}
	l.client = l.newNamespace(prefix + "client")
	plugIn(l.client, "client", clientAddr)
	for i := 1; i <= hosts; i++ {
		h := &labHost{
			id:   fmt.Sprintf("n%d", i),
			addr: fmt.Sprintf("198.18.77.%d", i),
			name: fmt.Sprintf("%sh%d", prefix, i),
		}
		h.Namespace = l.newNamespace(h.name)
		plugIn(h.Namespace, h.id, h.addr)
		dir := t.TempDir()
		h.cfg = Config{
			StateDir: filepath.Join(dir, "state"), NetnsDir: filepath.Join(dir, "netns"), NetNS: "/run/netns/" + h.name,
			Log: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})).With("node",
				h.id),
		}
		l.open(h)
		t.Cleanup(func() { l.must(errors.Join(h.kernel.Down(context.Background()), h.kernel.Close())) })
		l.hosts = append(l.hosts, h)
	}

	return l
}

func (l *lab) open(h *labHost) {
	l.t.Helper()
	k, err := Open(l.t.Context(), h.cfg)
	l.must(err)
	h.kernel = k
}

func (l *lab) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

// mountNetnsDir has ip(8) prepare /run/netns. Its first use on a machine mounts that directory over itself, and the
// namespaces that were mounted there before could not be removed.
var mountNetnsDir = sync.OnceValue(func() error {
	name := fmt.Sprint("shoalt-net-", os.Getpid())
	for _, verb := range []string{"add", "delete"} {
		if out, err := exec.Command("ip", "netns", verb, name).CombinedOutput(); err != nil {
			return fmt.Errorf("ip netns %s: %w: %s", verb, err, out)
		}
	}
	return nil
})

// newNamespace creates a named network namespace that is removed with the test.
func (l *lab) newNamespace(name string) *netns.Namespace {
	l.t.Helper()
	path := "/run/netns/" + name
	l.must(mountNetnsDir())
	l.t.Cleanup(func() { l.must(netns.Remove(path)) })
	l.must(netns.Create(path, initSandboxNamespace))
	ns, err := netns.Open(path)
	l.must(err)
	l.t.Cleanup(func() { _ = ns.Close() })
	return ns
}

func (l *lab) handle(ns *netns.Namespace) *netns.Handle {
	l.t.Helper()
	h, err := ns.Netlink(netlinkFamilies...)
	l.must(err)
	l.t.Cleanup(h.Close)
	return h
}

// run starts a container with a server. The server responds to each line or datagram with its ID and the client's
// address. After a line "put N" it first reads N more bytes.
func (l *lab) run(h *labHost, id, ingress string, ports ...engine.PortRequest) *labContainer {
	l.t.Helper()
	req := engine.Attachment{Ports: ports}
	if ingress != "" {
		req.Ingress = netip.MustParseAddr(ingress)
	}
	return l.runOn(h, id, req)
}

// runOn starts a container as run does, with a custom attachment.
func (l *lab) runOn(h *labHost, id string, req engine.Attachment) *labContainer {
	l.t.Helper()
	ctr := &labContainer{id: id, host: h, ingress: req.Ingress}
	sb, err := h.kernel.Attach(l.t.Context(), id, req)
	l.must(err)
	if len(sb.Endpoints) > 0 {
		ctr.addr = sb.Endpoints[0].Addr
	}

	ctr.Namespace, err = netns.Open(sb.NetNS)
	l.must(err)
	var tcp net.Listener
	var udp net.PacketConn
	l.must(ctr.Do(func() (err error) {
		tcp, err = net.Listen("tcp", ":80")
		if err != nil {
			return err
		}

		udp, err = net.ListenPacket("udp", ":80")
		return err
	}))
	l.t.Cleanup(func() { _ = tcp.Close(); _ = udp.Close(); _ = ctr.Close() })
	go func() {
		for {
			c, err := tcp.Accept()
			if err != nil {
				return
			}

			ctr.accepted.Add(1)
			go ctr.serve(c)
		}
	}()
	go func() {
		buf := make([]byte, 2048)
		for {
			_, from, err := udp.ReadFrom(buf)
			if err != nil {
				return
			}

			ctr.datagram.Add(1)
			_, _ = fmt.Fprintf(writerTo{udp, from}, "%s %s\n", id, from)
		}
	}()
	l.containers = append(l.containers, ctr)
	return ctr
}

type writerTo struct {
	net.PacketConn
	to net.Addr
}

func (w writerTo) Write(p []byte) (int, error) { return w.WriteTo(p, w.to) }

func (ctr *labContainer) serve(c net.Conn) {
	defer c.Close()
	r := bufio.NewReader(c)
	for {
		line, err := r.ReadString('\n')
		if err != nil {
			return
		}

		var n int64
		if _, err := fmt.Sscanf(line, "put %d", &n); err == nil {
			if _, err := io.CopyN(io.Discard, r, n); err != nil {
				return
			}
		}

		if _, err := fmt.Fprintf(c, "%s %s\n", ctr.id, c.RemoteAddr()); err != nil {
			return
		}
	}
}

// meshPort is a published port and its backends.
type meshPort struct {
	protocol string
	port     uint16
	backends []*labContainer
}

// desired returns h's desired state: all hosts, all containers and the given ports.
func (l *lab) desired(h *labHost, meshPorts ...meshPort) network.Desired {
	ing := &network.Ingress{
		Subnet:    netip.MustParsePrefix(labSubnet),
		Subnet6:   netip.MustParsePrefix(labSubnet6),
		VNI:       labVNI,
		Port:      4789,
		Encrypted: l.encrypted,
	}
	for i, h := range l.hosts {
		n := network.Node{
			ID:       h.id,
			Index:    uint16(i + 1),
			Underlay: h.underlay(),
			Addr:     netip.AddrFrom4([4]byte{10, 77, 0, byte(i + 1)}),
			HasIPv6:  true,
		}
		if l.encrypted {
			n.WireGuard = h.wireGuardPeer(i)
		}
		if l.describe != nil {
			l.describe(h, &n)
		}

		ing.Nodes = append(ing.Nodes, n)
		ing.HostAddrs = append(ing.HostAddrs, slices.DeleteFunc(h.kernel.Addrs(), netip.Addr.IsLoopback)...)
	}

	for _, ctr := range l.containers {
		if ctr.ingress.IsValid() {
			ing.Endpoints = append(ing.Endpoints, network.Endpoint{Addr: ctr.ingress, NodeID: ctr.host.id})
		}
	}

	slices.SortFunc(ing.Endpoints, func(a, b network.Endpoint) int { return a.Addr.Compare(b.Addr) })
	for _, p := range meshPorts {
		q := network.Port{Protocol: p.protocol, Published: p.port}
		for _, ctr := range p.backends {
			q.Backends = append(q.Backends, network.Backend{Addr: ctr.ingress, Port: 80})
		}

		ing.Ports = append(ing.Ports, q)
	}

	return network.Desired{Version: 1, Self: h.id, Ingress: ing}
}

func (l *lab) apply(meshPorts ...meshPort) {
	l.t.Helper()
	for _, h := range l.hosts {
		l.must(h.kernel.Apply(l.t.Context(), l.desired(h, meshPorts...)))
	}
}

func isTimeout(err error) bool {
	var n net.Error
	return errors.As(err, &n) && n.Timeout()
}

// conn is a client's connection that speaks the servers' protocol.
type conn struct {
	net.Conn
	r       *bufio.Reader
	timeout time.Duration // overrides ioTimeout if longer
}

const ioTimeout = 2 * time.Second

// dial connects from the namespace; from is "" or the local address and port.
func dial(ns *netns.Namespace, proto, from, to string) (*conn, error) {
	d := net.Dialer{Timeout: ioTimeout, Control: func(_, _ string, c syscall.RawConn) (err error) {
		_ = c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1) })
		return err
	}}
	if from != "" {
		if proto == "udp" {
			d.LocalAddr = net.UDPAddrFromAddrPort(netip.MustParseAddrPort(from))
		} else {
			d.LocalAddr = net.TCPAddrFromAddrPort(netip.MustParseAddrPort(from))
		}
	}

	var c net.Conn
	err := ns.Do(func() (err error) {
		c, err = d.Dial(proto, to)
		return err
	})
	if err != nil {
		return nil, err
	}

	return &conn{Conn: c, r: bufio.NewReader(c)}, nil
}

// query sends a line and returns the server's ID and the client address that it saw.
func (c *conn) query() (id string, seen netip.Addr, err error) {
	_ = c.SetDeadline(time.Now().Add(max(ioTimeout, c.timeout)))
	if _, err := c.Write([]byte("?\n")); err != nil {
		return "", netip.Addr{}, err
	}
	return c.readResponse()
}

func (c *conn) readResponse() (string, netip.Addr, error) {
	line, err := c.r.ReadString('\n')
	if err != nil {
		return "", netip.Addr{}, err
	}
	id, from, _ := strings.Cut(strings.TrimSpace(line), " ")
	ap, err := netip.ParseAddrPort(from)
	return id, ap.Addr().Unmap(), err
}

// query connects, queries once and disconnects without leaving the port in TIME_WAIT.
func query(ns *netns.Namespace, proto, from, to string) (string, netip.Addr, error) {
	c, err := dial(ns, proto, from, to)
	if err != nil {
		return "", netip.Addr{}, err
	}
	defer c.Close()

	if t, ok := c.Conn.(*net.TCPConn); ok {
		_ = t.SetLinger(0)
	}

	return c.query()
}

// eventually waits until the condition holds.
func (l *lab) eventually(what string, cond func() bool) {
	l.t.Helper()
	if !l.poll(15*time.Second, cond) {
		l.t.Fatalf("not in 15 s: %s", what)
	}
}

// poll reports whether cond becomes true before the timeout.
func (l *lab) poll(timeout time.Duration, cond func() bool) bool {
	deadline := time.NewTimer(timeout)
	defer deadline.Stop()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for !cond() {
		select {
		case <-deadline.C:
			return false
		case <-tick.C:
		}
	}

	return true
}

// sh runs a command in the namespace and returns its output.
func (l *lab) sh(ns *netns.Namespace, argv ...string) string {
	l.t.Helper()
	var out []byte
	l.must(ns.Do(func() (err error) {
		var stderr bytes.Buffer // kept apart, because ip warns about namespaces that vanish while it runs
		cmd := exec.Command(argv[0], argv[1:]...)
		cmd.Stderr = &stderr
		out, err = cmd.Output()
		if err != nil {
			err = fmt.Errorf("%v: %w: %s%s", argv, err, out, &stderr)
		}

		return err
	}))
	return string(out)
}

// dumpHost returns all the state that a Kernel can change on a host. It includes indexes and handles, so that a
// recreated object shows up as a difference.
func (l *lab) dumpHost(h *labHost) string {
	l.t.Helper()
	var b strings.Builder
	for _, argv := range [][]string{
		{"nft", "-a", "list", "ruleset"}, {"ip", "-d", "link"}, {"ip", "addr"},
		{"ip", "route", "show", "table", "all"}, {"ip", "rule"},
		{"ip", "neigh", "show", "nud", "permanent"}, {"bridge", "fdb", "show", "dev", "shoal-vx"},
	} {
		if argv[0] == "bridge" && !strings.Contains(b.String(), "shoal-vx:") {
			continue
		}

		fmt.Fprintf(&b, "# %v\n%s", argv, l.sh(h.Namespace, argv...))
	}

	return volatile.ReplaceAllString(b.String(), "")
}

// volatile matches the parts of a dump that change on their own: timers and connection counters.
var volatile = regexp.MustCompile(`\w+_timer +[\d.]+|\s+elements = \{[^}]* counter packets [^}]*\}`)
