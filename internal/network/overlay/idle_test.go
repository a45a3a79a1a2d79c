package overlay

import (
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
)

// TestIdleConnectionsLive checks that conntrack keeps idle mesh and VIP connections for at least a day at every hop.
func TestIdleConnectionsLive(t *testing.T) {
	l := newOverlayLab(t, 2)
	id := l.addOverlay(1)
	caller := l.runIn(l.hosts[0], "asker", id, "10.1.1.11")
	named := l.runIn(l.hosts[1], "named", id, "10.1.1.12")
	server := l.run(l.hosts[1], "server", "10.77.0.12")
	l.change(id, func(o *network.Overlay) {
		o.VIPs = []network.VIP{{
			Addr:     netip.MustParseAddr("10.1.1.2"),
			Backends: []netip.Addr{netip.MustParseAddr("10.1.1.12")},
		}}
	})
	for _, h := range l.hosts {
		d := l.desiredOn(h)
		d.Ingress = l.desired(h, meshPort{"tcp", 8080, []*labContainer{server}}).Ingress
		l.must(h.kernel.Apply(t.Context(), d))
	}

	for _, c := range []struct {
		from *netns.Namespace
		to   string
		by   string
		hops map[string]*netns.Namespace
	}{
		{l.client, l.hosts[0].addr + ":8080", "server", map[string]*netns.Namespace{
			"the node that is asked": l.hosts[0].Namespace,
			"the task's node":        l.hosts[1].Namespace,
		}},
		{caller.Namespace, "10.1.1.2:80", named.id, map[string]*netns.Namespace{"the container": caller.Namespace}},
	} {
		conn, err := dial(c.from, "tcp", "", c.to)
		l.must(err)
		defer conn.Close()
		if by, _, err := conn.query(); err != nil || by != c.by {
			t.Fatalf("%s: %q, %v", c.to, by, err)
		}

		port := netip.MustParseAddrPort(conn.LocalAddr().String()).Port()
		for hop, ns := range c.hops {
			h, err := ns.Netlink(unix.NETLINK_NETFILTER)
			l.must(err)
			flows, err := h.ConntrackTableList(netlink.ConntrackTable, unix.AF_INET)
			h.Close()
			l.must(err)
			found := false
			for _, f := range flows {
				if f.Forward.Protocol != unix.IPPROTO_TCP || f.Forward.SrcPort != port {
					continue
				}

				found = true
				if left := time.Duration(f.TimeOut) * time.Second; left < 24*time.Hour {
					t.Errorf("%s forgets a connection to %s after %v", hop, c.to, left)
				}
			}

			if !found {
				t.Errorf("%s does not know the connection to %s", hop, c.to)
			}
		}
	}
}
