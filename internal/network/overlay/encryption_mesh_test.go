package overlay

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
)

// recreateMesh removes the routing mesh from all hosts and applies a new one, encrypted or not.
func (l *lab) recreateMesh(encrypted bool) {
	l.t.Helper()
	for _, h := range l.hosts {
		l.must(h.kernel.Apply(l.t.Context(), network.Desired{Self: h.id}))
		if netns.Exists(h.kernel.enc.path) {
			l.t.Errorf("without a mesh, %s goes on encrypting", h.id)
		}
	}

	l.encrypted = encrypted
	l.applyMeshPorts()
}

// applyMeshPorts publishes one TCP and one UDP port per container, starting at 8081.
func (l *lab) applyMeshPorts() {
	l.t.Helper()
	var meshPorts []meshPort
	for i, ctr := range l.containers {
		meshPorts = append(meshPorts, meshPort{"tcp", uint16(8081 + i), []*labContainer{ctr}})
	}

	for i, ctr := range l.containers {
		meshPorts = append(meshPorts, meshPort{"udp", uint16(8081 + i), []*labContainer{ctr}})
	}

	l.apply(meshPorts...)
}

// wantNoFindings fails the test if Check finds anything on any host.
func (l *lab) wantNoFindings(when string) {
	l.t.Helper()
	for _, h := range l.hosts {
		if found, err := h.kernel.Check(l.t.Context()); err != nil || len(found) > 0 {
			l.t.Errorf("%s nothing was changed on %s, and the check finds %v %v", when, h.id, found, err)
		}
	}
}

// TestEncryptedMesh checks that published ports work on an encrypted mesh and that no plaintext crosses the wire:
// after a switch from an unencrypted mesh, after drift, and during key rotation, which connections must survive.
func TestEncryptedMesh(t *testing.T) {
	l := meshLab(t)
	l.installEncrypter()
	wire := l.tap()
	through := l.hosts[0].addr + ":8082" // to a task on the second host
	l.must(l.send(l.client, through, "said in the open"))
	l.eventually("the wire shows what is not encrypted", func() bool { return wire.count("said in the open") > 0 })

	l.recreateMesh(true)
	l.must(l.send(l.client, through, strings.Repeat("said in secret ", 5000)))
	for _, proto := range []string{"tcp", "udp"} {
		testAllPaths(t, l, proto)
	}

	l.wantNoFindings("at first")

	longLived, err := dial(l.client, "tcp", "", through)
	l.must(err)
	defer longLived.Close()
	longLived.timeout = 20 * time.Second // a lost handshake is retried after 5 s
	wantAlive := func(when string) {
		t.Helper()
		if server, seen, err := longLived.query(); server != "c2" || seen.String() != clientAddr {
			t.Errorf("%s: %q sees %v: %v", when, server, seen, err)
		}
	}
	for _, hosts := range [][]*labHost{l.hosts[:1], l.hosts[1:2], l.hosts} {
		before := l.desired(l.hosts[0]).Ingress.Nodes
		for _, h := range hosts {
			l.must(h.kernel.RenewKey())
		}

		wantAlive("before others know the new key")
		l.applyMeshPorts()
		wantAlive("with new keys")
		for i, n := range l.desired(l.hosts[0]).Ingress.Nodes {
			got, want := n.WireGuard.Key != before[i].WireGuard.Key, slices.Contains(hosts, l.hosts[i])
			if got != want {
				t.Errorf("%s has another key: %v", n.ID, got)
			}
		}

		l.wantNoFindings("with new keys")
	}

	h := l.hosts[0]
	l.must(h.kernel.Close())
	wantAlive("without the daemon")
	l.open(h)
	if _, err := h.kernel.WireGuardIdentity(); err != nil {
		t.Errorf("right after its restart the host says that it cannot encrypt: %v", err)
	}

	l.applyMeshPorts()
	wantAlive("after its restart")
	l.wantNoFindings("after its restart")

	// Repair must also replace a lookalike tunnel that would send plaintext.
	vx, err := h.kernel.nl.LinkByName(h.kernel.cfg.TunnelName)
	l.must(err)
	fake := strings.ReplaceAll("ip link add shoal-vx address MAC type vxlan id 4177 dstport 4789 local 10.0.0.1 nolearning",
		"MAC", vx.Attrs().HardwareAddr.String())
	for _, damage := range []string{"ip link del shoal-vx", "ip link set shoal-vx down",
		"ip link del shoal-vx;" + fake + ";ip link set shoal-vx up"} {
		for cmd := range strings.SplitSeq(damage, ";") {
			l.sh(h.Namespace, strings.Fields(cmd)...)
		}

		if found, err := h.kernel.Check(t.Context()); err != nil || len(found) == 0 {
			t.Errorf("%s: the check finds %v %v", damage, found, err)
		}

		if err := l.send(l.client, through, "said in secret"); err != nil {
			t.Errorf("after %s: %v", damage, err)
		}

		l.wantNoFindings("after " + damage)
	}

	l.must(h.kernel.enc.link.Stop())
	l.must(netns.Remove(h.kernel.enc.path))
	l.eventually("in a new namespace it passes again", func() bool {
		l.must(h.kernel.repair(t.Context()))
		return l.send(l.client, through, "said in secret") == nil
	})
	if n := wire.count("said in secret"); n > 0 {
		t.Errorf("%d packets of the encrypted mesh carry plaintext", n)
	}

	l.recreateMesh(false)
	l.must(l.send(l.client, through, "open again"))
	l.eventually("the wire shows what is not encrypted any more", func() bool { return wire.count("open again") > 0 })
	l.wantNoFindings("in the end")
}

// TestMeshCannotEncrypt checks that a host without working WireGuard serves its own tasks and refuses other
// connections.
func TestMeshCannotEncrypt(t *testing.T) {
	l := meshLab(t)
	l.installEncrypter()
	h := l.hosts[0]
	var taken net.PacketConn
	l.must(h.Do(func() (err error) { taken, err = net.ListenPacket("udp", ":7946"); return err }))
	l.recreateMesh(true)
	check := func(what string) {
		t.Helper()
		if server, _, err := query(l.client, "tcp", "", h.addr+":8081"); server != "c1" {
			t.Errorf("%s, its own task: %q %v", what, server, err)
		}
	}
	check("without encryption")
	if _, _, err := query(l.client, "tcp", "", h.addr+":8082"); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("another node's task: %v", err)
	}

	const words = "the node cannot encrypt: port 7946/udp is in use by process "
	found, err := h.kernel.Check(t.Context())
	if err != nil || len(found) != 1 || found[0].Network != network.MeshNetwork ||
		!strings.HasPrefix(found[0].What, words) {
		t.Errorf("the check finds %v %v", found, err)
	}

	l.must(taken.Close())
	l.must(h.kernel.repair(context.WithoutCancel(t.Context())))
	check("with encryption")
	l.eventually("it leads to others' tasks", func() bool {
		server, _, _ := query(l.client, "tcp", "", h.addr+":8082")
		return server == "c2"
	})
}

// TestKeysAreRenewedAtOnce checks that connections survive colliding handshakes, which happen when hosts switch keys
// simultaneously on a network with latency.
func TestKeysAreRenewedAtOnce(t *testing.T) {
	l := meshLab(t)
	l.installEncrypter()
	l.recreateMesh(true)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	const slow = 7000 // each host's delaying proxy
	for _, h := range l.hosts {
		l.startDelayProxy(h, slow, 7946)
		running.Go(func() { _ = h.kernel.Run(ctx) })
	}

	renew := func(hosts ...*labHost) {
		t.Helper()
		for _, h := range hosts {
			l.must(h.kernel.RenewKey())
		}

		var all sync.WaitGroup
		for _, h := range l.hosts {
			d := l.desired(h)
			for i, n := range d.Ingress.Nodes {
				if n.ID != h.id {
					d.Ingress.Nodes[i].WireGuard.Port = slow
				}
			}

			all.Go(func() {
				if err := h.kernel.Apply(ctx, d); err != nil {
					t.Error(err)
				}
			})
		}

		all.Wait()
	}
	c, err := dial(l.client, "tcp", "", l.hosts[0].addr+":8082")
	l.must(err)
	defer c.Close()
	c.timeout = 4 * time.Second // WireGuard alone tries again after 5 s
	for i := range 6 {
		renew(l.hosts[i%2 : 2]...)
		if server, _, err := c.query(); server != "c2" {
			t.Fatalf("after change %d: %q %v", i+1, server, err)
		}
	}
}

// startDelayProxy forwards UDP from port to the host's port to, with a delay in both directions.
func (l *lab) startDelayProxy(h *labHost, port, to int) {
	l.t.Helper()
	open := func(addr string) (*net.UDPConn, error) {
		var c net.PacketConn
		err := h.Do(func() (err error) { c, err = net.ListenPacket("udp4", addr); return err })
		if err != nil {
			return nil, err
		}

		l.t.Cleanup(func() { _ = c.Close() })
		return c.(*net.UDPConn), nil
	}
	pass := func(from *net.UDPConn, to func(netip.AddrPort) (*net.UDPConn, netip.AddrPort)) {
		buf := make([]byte, 1<<16)
		for {
			n, sender, err := from.ReadFromUDPAddrPort(buf)
			if err != nil {
				return
			}

			by, at := to(sender)
			p := bytes.Clone(buf[:n])
			time.AfterFunc(30*time.Millisecond, func() { _, _ = by.WriteToUDPAddrPort(p, at) })
		}
	}
	front, err := open(fmt.Sprintf(":%d", port))
	l.must(err)
	inner := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), uint16(to))
	backs := map[netip.AddrPort]*net.UDPConn{} // by sender
	go pass(front, func(sender netip.AddrPort) (*net.UDPConn, netip.AddrPort) {
		back := backs[sender]
		if back == nil {
			var err error
			back, err = open("127.0.0.1:0")
			if err != nil {
				l.t.Error(err)
				return front, sender
			}

			backs[sender] = back
			go pass(back, func(netip.AddrPort) (*net.UDPConn, netip.AddrPort) { return front, sender })
		}

		return back, inner
	})
}
