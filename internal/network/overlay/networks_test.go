package overlay

import (
	"net/netip"
	"strings"
	"sync"
	"testing"

	"github.com/containerd/errdefs"
	apinetwork "github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/engine"
)

// createNetwork creates a local network on h.
func (l *lab) createNetwork(h *labHost, r apinetwork.CreateRequest) *apinetwork.Inspect {
	l.t.Helper()
	n, err := h.kernel.CreateNetwork(l.t.Context(), r)
	l.must(err)
	return n
}

func onNetworks(networks ...string) engine.Attachment {
	req := engine.Attachment{Networks: []engine.EndpointRequest{}}
	for _, n := range networks {
		req.Networks = append(req.Networks, engine.EndpointRequest{Network: n})
	}
	return req
}

// TestNetworks checks connectivity and isolation of local networks, across repairs and restarts.
func TestNetworks(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	l.createNetwork(h, apinetwork.CreateRequest{Name: "front"})
	l.createNetwork(h, apinetwork.CreateRequest{
		Name:    "back",
		Options: map[string]string{"com.docker.network.driver.mtu": "1400"},
	})
	l.createNetwork(h, apinetwork.CreateRequest{Name: "inner", Internal: true})
	l.createNetwork(h, apinetwork.CreateRequest{Name: "apart", Options: map[string]string{
		"com.docker.network.bridge.enable_icc":        "false",
		"com.docker.network.bridge.name":              "mine0",
		"com.docker.network.bridge.host_binding_ipv4": "127.0.0.1",
	}})
	web := onNetworks("front")
	web.Ports = []engine.PortRequest{portRequest("80/tcp", "", 8080)}
	bound := onNetworks("apart")
	bound.Ports = []engine.PortRequest{portRequest("80/tcp", "", 8081)}
	containers := map[string]*labContainer{
		"f1":   l.runOn(h, "f1", web),
		"f2":   l.runOn(h, "f2", onNetworks("front")),
		"b1":   l.runOn(h, "b1", onNetworks("back")),
		"both": l.runOn(h, "both", onNetworks("front", "back")),
		"i1":   l.runOn(h, "i1", onNetworks("inner")),
		"i2":   l.runOn(h, "i2", onNetworks("inner", "front")),
		"a1":   l.runOn(h, "a1", bound),
		"a2":   l.runOn(h, "a2", onNetworks("apart")),
		"old":  l.run(h, "old", ""),
	}
	if out := l.sh(containers["b1"].Namespace, "ip", "link", "show", "eth0"); !strings.Contains(out, "mtu 1400") {
		t.Error(out)
	}

	check := func(when string) {
		t.Helper()
		addrs := map[string]string{}
		for id := range containers {
			sb := h.kernel.sandboxes.byID[id]
			for _, ep := range sb.Endpoints {
				addrs[id+"@"+ep.net.Name] = ep.Addr.String() + ":80"
			}
		}

		var all sync.WaitGroup // in parallel, since detecting a drop takes a timeout
		defer all.Wait()
		reach := func(from, to string, want string) {
			all.Go(func() {
				id, _, err := query(containers[from].Namespace, "tcp", "", to)
				if want == "" && err == nil {
					t.Errorf("%s: %s reaches %s: %s", when, from, to, id)
				}

				if want != "" && (err != nil || id != want) {
					t.Errorf("%s: %s asks %s: %q, %v", when, from, to, id, err)
				}
			})
		}
		reach("f1", addrs["f2@front"], "f2")
		reach("f1", addrs["both@front"], "both")
		reach("both", addrs["b1@back"], "b1")
		reach("i1", addrs["i2@inner"], "i2")
		for _, no := range [][2]string{
			{"f1", "b1@back"}, {"f1", "both@back"}, {"f1", "i1@inner"}, {"i1", "f1@front"},
			{"i1", "i2@front"}, {"i2", "b1@back"}, {"a1", "a2@apart"},
			{"old", "f1@front"}, {"f1", "old@bridge"},
		} {
			reach(no[0], addrs[no[1]], "")
		}

		for _, from := range []string{"f2", "b1", "old", "a1", "both"} { // published ports, through the host
			reach(from, h.addr+":8080", "f1")
		}

		reach("i1", h.addr+":8080", "")
		reach("i1", "198.18.77.250:7", "")
		id, seen, err := query(l.client, "tcp", "", h.addr+":8080")
		if err != nil || id != "f1" || seen.String() != clientAddr {
			t.Errorf("%s: from outside: %q %s %v", when, id, seen, err)
		}

		all.Go(func() {
			if _, _, err := query(l.client, "tcp", "", h.addr+":8081"); err == nil {
				t.Errorf("%s: what is bound to loopback is reached from outside", when)
			}
		})
		if id, _, err := query(h.Namespace, "tcp", "", "127.0.0.1:8081"); err != nil || id != "a1" {
			t.Errorf("%s: on the host: %q, %v", when, id, err)
		}

		for _, from := range []string{"f1", "b1", "both", "a2"} { // these have a default route
			out := l.sh(containers[from].Namespace, "ip", "route", "get", clientAddr)
			if !strings.Contains(out, "via") {
				t.Errorf("%s: %s has no outbound access: %s", when, from, out)
			}
		}
	}
	check("at first")

	bridge := func(name string) string {
		n, err := h.kernel.sandboxes.networks.Find(name)
		l.must(err)
		return n.BridgeName()
	}
	for _, damage := range [][]string{
		{"ip", "link", "del", bridge("front")}, {"ip", "addr", "flush", "dev", bridge("inner")},
		{"ip", "link", "set", bridge("back"), "down"},
		{"nft", "flush", "set", "ip", "shoal", "internal"}, {"nft", "flush", "ruleset"},
	} {
		l.sh(h.Namespace, damage...)
		l.must(h.kernel.repair(t.Context()))
		check("after " + strings.Join(damage, " "))
	}

	l.must(h.kernel.Close())
	l.open(h)
	check("after a restart")
	if got := h.kernel.LocalNetworks(); len(got) != 7 {
		t.Errorf("networks after a restart: %+v", got)
	}

	if n, err := h.kernel.RemoveNetwork(t.Context(), "front"); err == nil || !errdefs.IsPermissionDenied(err) {
		t.Errorf("%+v, %v", n, err)
	}

	// Add a routing mesh.
	task := l.run(h, "task", "10.77.0.11")
	l.apply(meshPort{"tcp", 8090, []*labContainer{task}})
	containers["task"] = task
	check("in a swarm")
	for _, from := range []string{"f1", "b1", "both"} {
		if id, _, err := query(containers[from].Namespace, "tcp", "", h.addr+":8090"); err != nil || id != "task" {
			t.Errorf("%s asks a service: %q, %v", from, id, err)
		}
	}

	if _, _, err := query(containers["i1"].Namespace, "tcp", "", h.addr+":8090"); err == nil {
		t.Error("an internal network reaches a service")
	}

	if _, _, err := query(containers["f1"].Namespace, "tcp", "", "10.77.0.11:80"); err == nil {
		t.Error("a container reaches a task without using its published port")
	}

	l.must(h.kernel.Close())
	l.open(h) // the old mesh stays until the first Apply
	l.createNetwork(h, apinetwork.CreateRequest{Name: "late"})
	containers["l1"], containers["l2"] = l.runOn(h, "l1", onNetworks("late")), l.runOn(h, "l2", onNetworks("late"))
	check("after a restart in a swarm")
	if id, _, err := query(containers["l1"].Namespace, "tcp", "", h.addr+":8090"); err != nil || id != "task" {
		t.Errorf("a new network's container asks a service: %q, %v", id, err)
	}

	if _, _, err := query(containers["l1"].Namespace, "tcp", "", containers["f2"].addr.String()+":80"); err == nil {
		t.Error("a new network is not isolated")
	}

	for id := range containers {
		l.must(h.kernel.Detach(t.Context(), id))
	}

	names := []string{bridge("front"), bridge("back"), bridge("inner"), "mine0", bridge("late")}
	for _, n := range []string{"front", "back", "inner", "apart", "late"} {
		_, err := h.kernel.RemoveNetwork(t.Context(), n)
		l.must(err)
	}

	for _, name := range names {
		if out := l.sh(h.Namespace, "ip", "link"); strings.Contains(out, name+":") {
			t.Errorf("%s is left: %s", name, out)
		}
	}
}

// TestConnect changes the networks of a running container.
func TestConnect(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	for _, n := range []string{"a", "b"} {
		l.createNetwork(h, apinetwork.CreateRequest{Name: n})
	}

	inner := l.createNetwork(h, apinetwork.CreateRequest{Name: "inner", Internal: true})
	ports := []engine.PortRequest{portRequest("80/tcp", "", 8080)}
	first := onNetworks("a")
	first.Ports = ports
	c := l.runOn(h, "c", first)
	defaultRoute := func() string { return l.sh(c.Namespace, "ip", "route", "show", "default") }
	reattach := func(what, want string, req engine.Attachment) engine.Sandbox {
		t.Helper()
		req.Ports = ports
		sb, err := h.kernel.Attach(t.Context(), "c", req)
		l.must(err)
		if got := defaultRoute(); want == "" && got != "" || !strings.Contains(got, want) {
			t.Errorf("%s: the default route is %q; want %q", what, got, want)
		}

		if id, _, err := query(l.client, "tcp", "", h.addr+":8080"); (want != "") != (err == nil) || err == nil && id != "c" {
			t.Errorf("%s: its port: %q, %v", what, id, err)
		}

		return sb
	}
	one := reattach("the same", "dev eth0", onNetworks("a"))
	two := reattach("one more", "dev eth0", onNetworks("a", "b"))
	if two.Endpoints[0].ID != one.Endpoints[0].ID || two.Endpoints[1].Interface != "eth1" {
		t.Errorf("%+v, then %+v", one, two)
	}

	prio := onNetworks("a", "b")
	prio.Networks[1].Priority = 1
	reattach("by priority", "dev eth1", prio)
	reattach("only the second", "dev eth1", onNetworks("b"))
	if out := l.sh(c.Namespace, "ip", "link"); strings.Contains(out, "eth0") {
		t.Error(out)
	}

	reattach("back to the first", "dev eth0", onNetworks("a", "b"))
	reattach("internal only", "", onNetworks("inner"))
	if inner.Internal {
		if out := l.sh(c.Namespace, "ip", "-4", "-br", "addr"); strings.Count(out, "eth") != 1 ||
			!strings.Contains(out, inner.IPAM.Config[0].Subnet.Addr().String()[:6]) {
			t.Error(out)
		}
	}

	reattach("nothing at all", "", onNetworks())
	fixed := onNetworks("a")
	fixed.Networks[0].Addr = netip.MustParseAddr("172.19.0.200")
	fixed.Networks[0].MAC = "02:00:00:00:00:99"
	reattach("with an address", "dev eth0", fixed)
	out := l.sh(c.Namespace, "ip", "addr")
	if !strings.Contains(out, "172.19.0.200/16") || !strings.Contains(out, "02:00:00:00:00:99") {
		t.Error(out)
	}
}

// TestReusedAddressLeadsToTheNewContainer keeps the old namespace alive, as an unfinished connection would.
func TestReusedAddressLeadsToTheNewContainer(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	for driver, options := range map[string]map[string]string{"bridge": nil, "macvlan": {"parent": "eth0"}} {
		name := "on-" + driver
		l.createNetwork(h, apinetwork.CreateRequest{Name: name, Driver: driver, Options: options})
		peer := l.runOn(h, "peer-"+driver, onNetworks(name))
		old := l.runOn(h, "old-"+driver, onNetworks(name))
		_, _, err := query(peer.Namespace, "tcp", "", old.addr.String()+":80")
		l.must(err)

		l.must(h.kernel.Detach(t.Context(), old.id))
		next := l.runOn(h, "new-"+driver, onNetworks(name))
		if id, _, err := query(peer.Namespace, "tcp", "", old.addr.String()+":80"); err != nil || id != next.id {
			t.Errorf("%s: response from %q: %v", driver, id, err)
		}
	}
}
