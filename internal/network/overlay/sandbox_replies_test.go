package overlay

import (
	"net"
	"net/netip"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
)

// A cloud's load balancer or a VPN often lives in the range from which overlay networks get their subnets.
func TestAClientFromTheOverlaysSubnetGetsItsReply(t *testing.T) {
	const visitor = "10.1.1.50"

	l := newOverlayLab(t, 2)
	id := l.addOverlay(1)
	peer := l.runIn(l.hosts[1], "peer", id, "10.1.1.3")

	home, addr := l.hosts[0], netip.MustParseAddr("10.1.1.2")
	l.change(id, func(o *network.Overlay) {
		o.Endpoints = append(o.Endpoints, network.Endpoint{Addr: addr, NodeID: home.id})
	})
	web := l.runOn(home, "web", engine.Attachment{
		Networks: []engine.EndpointRequest{{Network: "bridge"}, {Network: id, Addr: addr}},
		Ingress:  netip.MustParseAddr("10.77.0.11"),
	})

	l.sh(l.client, "ip", "addr", "add", visitor+"/32", "dev", "eth0")
	for _, h := range l.hosts {
		l.sh(h.Namespace, "ip", "route", "add", visitor, "via", clientAddr)
		desired := l.desiredOn(h)
		desired.Ingress = l.desired(h, meshPort{"tcp", 8080, []*labContainer{web}}).Ingress
		l.must(h.kernel.Apply(t.Context(), desired))
	}

	check := func(when string) {
		for _, h := range l.hosts {
			got, seen, err := query(l.client, "tcp", visitor+":0", net.JoinHostPort(h.addr, "8080"))
			if err != nil || got != "web" || seen.String() != visitor {
				t.Errorf("%s, through %s: got %q, seen as %s, %v; want web to see %s", when, h.id, got, seen, err, visitor)
			}
		}

		l.reaches(web, "10.1.1.3", "peer", "10.1.1.2")
		l.reaches(peer, "10.1.1.2", "web", "10.1.1.3")
	}
	check("at first")

	for _, damage := range []string{"ip rule del table 8383", "ip route flush table 8383"} {
		l.sh(web.Namespace, strings.Fields(damage)...)
		l.must(home.kernel.repair(t.Context()))
		check("after " + damage)
	}
}
