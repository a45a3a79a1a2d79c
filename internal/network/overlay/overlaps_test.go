package overlay

import (
	"fmt"
	"net"
	"net/netip"
	"testing"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
)

// A cloud's load balancer or a VPN often lives in the range from which overlay networks get their subnets.
func TestAClientFromTheOverlaysSubnetGetsItsReply(t *testing.T) {
	const visitor, neighbor = "10.1.1.50", "10.1.2.50" // the second is outside the subnet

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
	l.sh(l.client, "ip", "addr", "add", neighbor+"/32", "dev", "eth0")
	for _, h := range l.hosts {
		l.sh(h.Namespace, "ip", "route", "add", visitor, "via", clientAddr)
		l.sh(h.Namespace, "ip", "route", "add", neighbor, "via", clientAddr)
		desired, backends := l.desiredOn(h), []*labContainer{web}
		desired.Ingress = l.desired(h, meshPort{"tcp", 8080, backends}, meshPort{"udp", 8080, backends}).Ingress
		l.must(h.kernel.Apply(t.Context(), desired))
	}

	for _, h := range l.hosts {
		for _, protocol := range []string{"tcp", "udp"} {
			to := net.JoinHostPort(h.addr, "8080")
			if got, _, err := query(l.client, protocol, visitor+":0", to); err != nil || got != "web" {
				t.Errorf("%s to %s: got %q, %v; want web", protocol, to, got, err)
			}
			if _, seen, err := query(l.client, protocol, neighbor+":0", to); err != nil || seen.String() != neighbor {
				t.Errorf("%s to %s: seen as %s, %v; want %s", protocol, to, seen, err, neighbor)
			}
		}
	}

	l.reaches(web, "10.1.1.3", "peer", "10.1.1.2")
	l.reaches(peer, "10.1.1.2", "web", "10.1.1.3")

	l.reloadFirewall(home)
}

// The first reply is too large for the tunnel, and the server must learn that from the ICMP error.
func TestAnUnboundUDPServerLearnsThePathMTU(t *testing.T) {
	const size = 1472 // fills a packet of 1500 bytes

	l := newLab(t, 2)
	l.enableIPv6()
	home, entry := l.hosts[0], l.hosts[1]
	web := l.run(home, "web", "10.77.0.11")
	for _, h := range l.hosts {
		desired := l.desired(h, meshPort{"udp", 8080, []*labContainer{web}})
		desired.Ingress.Ports[0].Backends[0].Port = 81
		l.must(h.kernel.Apply(t.Context(), desired))
	}

	var server net.PacketConn
	l.must(web.Do(func() (err error) {
		server, err = net.ListenPacket("udp", ":81")
		return err
	}))
	defer server.Close()

	go func() {
		request := make([]byte, 16)
		for {
			_, from, err := server.ReadFrom(request)
			if err != nil {
				return
			}

			length := size
			if from.(*net.UDPAddr).IP.To4() == nil {
				length -= 20 // the header is longer
			}
			_, _ = fmt.Fprintf(writerTo{server, from}, "%*s %s\n", length-len(from.String())-2, "web", from)
		}
	}()

	for _, addr := range []string{entry.addr, entry.addr6()} {
		l.eventually("a large reply through "+addr, func() bool {
			got, _, _ := query(l.client, "udp", "", net.JoinHostPort(addr, "8080"))
			return got == "web"
		})
	}
}
