package overlay

import (
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/reach"
	"shoal.dev/shoal/internal/network"
)

// A node whose daemon is stopped, locked or cut off keeps its rules. Here it goes on publishing a port to anyone.
func TestATasksNodeClosesWhatAStaleNodeStillPublishes(t *testing.T) {
	l := newLab(t, 2)
	l.enableIPv6()
	home, stale := l.hosts[0], l.hosts[1]
	web := l.run(home, "web", "10.77.0.11")
	l.apply(meshPort{"tcp", 8080, []*labContainer{web}}, meshPort{"udp", 8080, []*labContainer{web}})

	// The task is no backend on its own node, as when it starts or drains.
	publish := func(serviceID string, how *cluster.Publishing, targets ...uint16) {
		d := l.desired(home)
		d.Ingress.Endpoints[0].ServiceID = "web"
		for _, protocol := range []string{"tcp", "udp"} {
			for i, target := range targets {
				d.Ingress.Ports = append(d.Ingress.Ports, network.Port{
					Protocol:   protocol,
					Published:  8080 + uint16(i),
					ServiceID:  serviceID,
					Target:     target,
					Publishing: how,
				})
			}
		}
		l.must(home.kernel.Apply(t.Context(), d))
	}
	from := func(list string) *cluster.Publishing {
		sources, err := reach.ParseSources(list)
		l.must(err)
		return &cluster.Publishing{From: sources}
	}
	check := func(when string, wantOpen bool) {
		t.Helper()
		if got := l.answering(stale); (wantOpen && len(got) < 4) || (!wantOpen && len(got) > 0) {
			t.Errorf("%s: answers on %v, want open: %v", when, got, wantOpen)
		}
		if _, _, err := query(stale.Namespace, "tcp", "", "10.77.0.11:80"); err != nil {
			t.Errorf("%s: the edge cannot reach the task: %v", when, err)
		}
	}
	check("under a manager of 0.7.0", true)

	publish("web", nil, 81, 80, 79)
	check("published", true)
	open, err := dial(l.client, "tcp", "", stale.addr+":8080")
	l.must(err)
	defer open.Close()

	publish("web", nil)
	check("removed", false)
	if _, _, err := open.query(); err != nil {
		t.Errorf("removing the port has cut a connection: %v", err)
	}

	publish("web", nil, 79, 81)
	check("with other targets", false)
	publish("other", nil, 80)
	check("published by another service", false)
	publish("web", &cluster.Publishing{At: []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}}, 80)
	check("on the loopback address", false)
	publish("web", from("private,192.0.2.1,192.0.2.9,"+clientAddr+","+client6), 80)
	check("on the allowlist", true)

	publish("web", from("192.0.2.1"), 80)
	accepted := web.accepted.Load()
	check("not on the allowlist", false)
	if got := web.accepted.Load() - accepted; got != 1 {
		t.Errorf("the task has accepted %d connections, want only the edge's", got)
	}
	if _, _, err := open.query(); err == nil {
		t.Error("the allowlist has not cut a connection")
	}

	healthCheck, err := dial(l.client, "tcp", "", stale.addr+":8080")
	l.must(err)
	defer healthCheck.Close()

	l.reloadFirewall(home)
	l.sh(home.Namespace, "nft", "flush", "map", "ip", "shoal", "admission")
	l.must(home.kernel.repair(t.Context()))
	check("after a repair", false)

	l.apply(meshPort{"tcp", 8080, []*labContainer{web}}, meshPort{"udp", 8080, []*labContainer{web}})
	check("under a manager of 0.7.0 again", true)
}

// reloadFirewall saves the ruleset of h and loads it again, as an administrator does.
func (l *lab) reloadFirewall(h *labHost) {
	l.t.Helper()
	saved := filepath.Join(l.t.TempDir(), "saved.nft")
	l.must(os.WriteFile(saved, []byte("flush ruleset\n"+l.sh(h.Namespace, "nft", "list", "ruleset")), 0o600))
	l.sh(h.Namespace, "nft", "-f", saved)
}

// answering returns the protocols and addresses at which a new client gets an answer from port 8080 of h.
func (l *lab) answering(h *labHost) (answered []string) {
	results := make(chan string)
	for _, protocol := range []string{"tcp", "udp"} {
		for _, addr := range []string{h.addr, h.addr6()} {
			go func() {
				if _, _, err := query(l.client, protocol, "", net.JoinHostPort(addr, "8080")); err != nil {
					results <- ""
					return
				}
				results <- protocol + " " + addr
			}()
		}
	}

	for range 4 {
		if r := <-results; r != "" {
			answered = append(answered, r)
		}
	}
	return answered
}
