package overlay

import (
	"errors"
	"fmt"
	"net/netip"
	"syscall"
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

// TestPublishing checks a service's port options: specific host addresses, masquerading, and stickiness across nodes.
func TestPublishing(t *testing.T) {
	l := newLab(t, 2)
	l.enableIPv6()
	var containers []*labContainer
	for i := range 6 {
		containers = append(containers, l.run(l.hosts[i%2], fmt.Sprintf("c%d", i), fmt.Sprintf("10.77.0.%d", 20+i)))
	}

	other := l.run(l.hosts[1], "other", "10.77.0.40")
	apply := func(how *cluster.Publishing, to []*labContainer) {
		t.Helper()
		for _, h := range l.hosts {
			d := l.desired(h, meshPort{"tcp", 8080, to}, meshPort{"udp", 8080, to},
				meshPort{"tcp", 8081, []*labContainer{other}})
			for i := range d.Ingress.Ports[:2] {
				d.Ingress.Ports[i].Publishing = how
			}

			l.must(h.kernel.Apply(t.Context(), d))
		}
	}
	a, b := l.hosts[0], l.hosts[1]
	loopback := netip.MustParsePrefix("127.0.0.0/8")

	apply(&cluster.Publishing{
		At: []netip.Prefix{loopback, netip.MustParsePrefix(b.addr + "/32"), netip.MustParsePrefix(b.addr6() + "/128")},
	}, containers)
	for _, proto := range []string{"tcp", "udp"} {
		if _, _, err := query(l.client, proto, "", a.addr+":8080"); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("%s at another address: %v", proto, err)
		}

		if _, seen, err := query(l.client, proto, "", b.addr+":8080"); err != nil || seen.String() != clientAddr {
			t.Errorf("%s at the address: %v %v", proto, seen, err)
		}

		if _, _, err := query(l.client, proto, "", "["+a.addr6()+"]:8080"); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("%s at another address of IPv6: %v", proto, err)
		}

		if _, seen, err := query(l.client, proto, "", "["+b.addr6()+"]:8080"); err != nil || seen.String() != client6 {
			t.Errorf("%s at the address of IPv6: %v %v", proto, seen, err)
		}

		if _, _, err := query(a.Namespace, proto, "", "127.0.0.1:8080"); err != nil {
			t.Errorf("%s at the loopback: %v", proto, err)
		}
	}

	for _, how := range []string{"changed by netlink", "written as text"} {
		apply(&cluster.Publishing{Masquerade: true}, containers)
		if how == "written as text" {
			for _, h := range l.hosts {
				h.kernel.rules.Invalidate()
				l.must(h.kernel.repair(t.Context()))
			}
		}

		for range 8 { // on either host
			if id, seen, err := query(l.client, "tcp", "", a.addr+":8080"); err != nil || seen.String() == clientAddr {
				t.Errorf("%s: %s sees %v, %v", how, id, seen, err)
			}
		}

		if id, seen, err := query(l.client, "tcp", "", "["+a.addr6()+"]:8080"); err != nil || seen.String() == client6 {
			t.Errorf("%s: over IPv6 %s sees %v, %v", how, id, seen, err)
		}

		if _, seen, err := query(l.client, "tcp", "", a.addr+":8081"); err != nil || seen.String() != clientAddr {
			t.Errorf("%s: another service's task sees %v, %v", how, seen, err)
		}

		apply(&cluster.Publishing{Sticky: true}, containers)
		six, _, err := query(l.client, "tcp", "", "["+a.addr6()+"]:8080")
		l.must(err)
		for range 4 {
			if id, _, err := query(l.client, "tcp", "", "["+b.addr6()+"]:8080"); id != six {
				t.Errorf("%s: over IPv6 to %s and not to %s, %v", how, id, six, err)
			}
		}

		mine, _, err := query(l.client, "tcp", "", a.addr+":8080")
		l.must(err)
		stays := func(to ...string) {
			t.Helper()
			for range 4 {
				for _, at := range to {
					for _, proto := range []string{"tcp", "udp"} {
						if id, _, err := query(l.client, proto, "", at+":8080"); id != mine {
							t.Errorf("%s: %s at %s leads to %s and not to %s, %v", how, proto, at, id, mine, err)
						}
					}
				}
			}
		}
		stays(a.addr, b.addr)
		var left []*labContainer // all but one backend that this client does not use
		for i, ctr := range containers {
			if ctr.id != mine && len(left) == i {
				left = append(containers[:i:i], containers[i+1:]...)
				break
			}

			left = append(left, ctr)
		}

		apply(&cluster.Publishing{Sticky: true}, left)
		stays(a.addr)
	}

	// Other clients are sticky too, and spread over the backends.
	used := map[string]bool{}
	for i := range 20 {
		l.sh(l.client, "ip", "addr", "add", fmt.Sprintf("%s/32", clientNumber(i)), "dev", "lo")
		for _, h := range l.hosts {
			l.sh(h.Namespace, "ip", "route", "add", clientNumber(i).String(), "via", clientAddr)
		}

		first := ""
		for _, h := range l.hosts {
			id, _, err := query(l.client, "tcp", netip.AddrPortFrom(clientNumber(i), 0).String(), h.addr+":8080")
			if err != nil || first != "" && id != first {
				t.Errorf("client %v: %s, then %s, %v", clientNumber(i), first, id, err)
			}

			first = id
		}

		used[first] = true
	}

	if len(used) < 3 {
		t.Errorf("20 clients use %d of 5 tasks", len(used))
	}
}

func clientNumber(i int) netip.Addr { return netip.AddrFrom4([4]byte{203, 0, 113, byte(10 + i)}) }
