package overlay

import (
	"net/netip"
	"strings"
	"testing"

	apinetwork "github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network/netns"
)

// TestGateways checks direct access and the outbound source address in each gateway mode, across a repair and a
// restart.
func TestGateways(t *testing.T) {
	l := newLab(t, 2)
	h, remote := l.hosts[0], l.hosts[1]
	const second = "198.18.77.99"
	l.sh(h.Namespace, "ip", "addr", "add", second+"/24", "dev", "eth0")
	for _, ns := range []*netns.Namespace{l.client, remote.Namespace} {
		l.sh(ns, "ip", "route", "add", "10.61.0.0/16", "via", h.addr)
	}

	l.run(remote, "out", "", portRequest("80/tcp", "", 8080))
	run := func(name, subnet string, options map[string]string, ports ...engine.PortRequest) *labContainer {
		l.createNetwork(h, apinetwork.CreateRequest{
			Name:     name,
			Options:  options,
			Internal: name == "isolated",
			IPAM:     &apinetwork.IPAM{Config: []apinetwork.IPAMConfig{{Subnet: netip.MustParsePrefix(subnet)}}},
		})
		req := onNetworks(name)
		req.Name, req.Ports = name, ports
		return l.runOn(h, name, req)
	}
	const mode, web = "com.docker.network.bridge.gateway_mode_ipv4", 8080
	routed := run("routed", "10.61.1.0/24", map[string]string{mode: "routed"}, portRequest("80/tcp", "", web))
	open := run("open", "10.61.2.0/24", map[string]string{mode: "nat-unprotected"}, portRequest("80/tcp", "", web)) // the port is still free
	trusting := run("trusting", "10.61.3.0/24", map[string]string{
		"com.docker.network.bridge.trusted_host_interfaces": "eth7:eth0",
	},
		portRequest("80/tcp", "", 8083))
	plain := run("plain", "10.61.4.0/24", map[string]string{"com.docker.network.host_ipv4": second},
		portRequest("80/tcp", "", 8084))
	isolated := run("isolated", "10.61.5.0/24", map[string]string{mode: "isolated"})
	inhibited := run("inhibited", "10.61.6.0/24", map[string]string{"com.docker.network.bridge.inhibit_ipv4": "true"})

	sb, err := h.kernel.Attach(t.Context(), "routed", func() engine.Attachment {
		req := onNetworks("routed")
		req.Name, req.Ports = "routed", []engine.PortRequest{portRequest("80/tcp", "", web)}
		return req
	}())
	if err != nil || len(sb.Ports) != 1 || sb.Ports[0].HostPort != 0 {
		t.Errorf("a routed container's ports: %+v, %v", sb.Ports, err)
	}

	for _, ctr := range []*labContainer{isolated, inhibited} {
		n, err := h.kernel.FindNetwork(ctr.id)
		l.must(err)
		if out := l.sh(h.Namespace, "ip", "-o", "-4", "addr", "show", "dev", "shoal-"+n.ID[:9]); out != "" {
			t.Errorf("the host is on the network %s: %s", ctr.id, out)
		}
	}

	check := func(when string) {
		t.Helper()
		for _, c := range []struct {
			from  *netns.Namespace
			proto string
			to    *labContainer
			works bool
		}{
			{l.client, "tcp", routed, true}, {l.client, "udp", routed, false}, {plain.Namespace, "tcp", routed, true},
			{plain.Namespace, "udp", routed, false},
			{l.client, "tcp", open, true}, {l.client, "udp", open, true}, {plain.Namespace, "udp", open, false},
			{l.client, "tcp", trusting, true}, {l.client, "udp", trusting, false},
			{plain.Namespace, "tcp", trusting, false},
			{l.client, "tcp", plain, false},
		} {
			id, _, err := query(c.from, c.proto, "", c.to.addr.String()+":80")
			if works := err == nil && id == c.to.id; works != c.works {
				t.Errorf("%s: %s %s at its own address: %q, %v", when, c.proto, c.to.id, id, err)
			}
		}

		if id, _, err := query(l.client, "tcp", "", h.addr+":8080"); id != "open" {
			t.Errorf("%s: the port of the host leads to %q, %v", when, id, err)
		}

		for ctr, want := range map[*labContainer]string{routed: routed.addr.String(), open: h.addr, plain: second} {
			_, seen, err := query(ctr.Namespace, "tcp", "", remote.addr+":8080")
			if err != nil || seen.String() != want {
				t.Errorf("%s: %s leaves with %s, %v; want %s", when, ctr.id, seen, err, want)
			}
		}

		out := l.sh(l.client, "busybox", "ping", "-c1", "-W2", routed.addr.String())
		if !strings.Contains(out, " 0% packet loss") {
			t.Errorf("%s: a routed container does not answer: %s", when, out)
		}
	}
	check("at first")
	h.kernel.rules.Invalidate()
	l.must(h.kernel.repair(t.Context()))
	l.must(h.kernel.Close())
	l.open(h)
	check("after a restart")
}

// TestGatewaysOfIPv6 checks the IPv6 gateway modes.
func TestGatewaysOfIPv6(t *testing.T) {
	l := newLab(t, 2)
	l.enableIPv6()
	h, remote := l.hosts[0], l.hosts[1]
	l.sh(remote.Namespace, "ip", "route", "add", "fd61::/16", "via", h.addr6())
	l.sh(l.client, "ip", "route", "add", "fd61::/16", "via", h.addr6())
	yes := true
	l.createNetwork(remote, apinetwork.CreateRequest{Name: "six", EnableIPv6: &yes})
	out := onNetworks("six")
	out.Ports = []engine.PortRequest{portRequest("80/tcp", "", 8080)}
	l.runOn(remote, "out", out)
	for _, test := range []struct {
		mode, subnet string
		direct       bool   // reachable at its own address
		leaves       string // outbound source address; "" if there is no egress
	}{
		{"nat", "fd61:1::/64", false, h.addr6()},
		{"routed", "fd61:2::/64", true, "fd61:2::2"},
		{"isolated", "fd61:3::/64", false, ""},
	} {
		n := l.createNetwork(h, apinetwork.CreateRequest{
			Name:       test.mode,
			EnableIPv6: &yes,
			Internal:   test.mode == "isolated",
			Options:    map[string]string{"com.docker.network.bridge.gateway_mode_ipv6": test.mode},
			IPAM:       &apinetwork.IPAM{Config: []apinetwork.IPAMConfig{{Subnet: netip.MustParsePrefix(test.subnet)}}},
		})
		req := onNetworks(test.mode)
		req.Networks[0].Addr6 = netip.MustParsePrefix(test.subnet).Addr().Next().Next()
		req.Ports = []engine.PortRequest{portRequest("80/tcp", "", 8080)}
		ctr := l.runOn(h, test.mode, req)
		id, seen, err := query(l.client, "tcp", "", "["+req.Networks[0].Addr6.String()+"]:80")
		if works := err == nil && id == test.mode && seen.String() == client6; works != test.direct {
			t.Errorf("%s: at its own address: %q saw %s, %v", test.mode, id, seen, err)
		}

		id, _, err = query(l.client, "tcp", "", "["+h.addr6()+"]:8080")
		if works := err == nil && id == test.mode; works != (test.mode == "nat") {
			t.Errorf("%s: at the host's port: %q, %v", test.mode, id, err)
		}

		_, seen, err = query(ctr.Namespace, "tcp", "", "["+remote.addr6()+"]:8080")
		if err == nil && seen.String() != test.leaves || err != nil && test.leaves != "" {
			t.Errorf("%s: it leaves with %s, %v; want %q", test.mode, seen, err, test.leaves)
		}

		out := l.sh(h.Namespace, "ip", "-o", "-6", "addr", "show", "dev", "shoal-"+n.ID[:9], "scope", "global")
		if (out == "") != (test.mode == "isolated") {
			t.Errorf("%s: the host's address on it: %q", test.mode, out)
		}

		l.must(h.kernel.Detach(t.Context(), test.mode))
	}
}
