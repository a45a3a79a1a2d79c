package overlay

import (
	"errors"
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
)

// departures holds the ways in which the task at index 1 can leave a list of endpoints.
func departures() map[string]func([]network.Endpoint) []network.Endpoint {
	return map[string]func([]network.Endpoint) []network.Endpoint{
		"ended": func(all []network.Endpoint) []network.Endpoint { return slices.Delete(slices.Clone(all), 1, 2) },
		"lost": func(all []network.Endpoint) []network.Endpoint {
			all = slices.Clone(all)
			all[1].Lost = true
			return all
		},
	}
}

func (l *lab) connect(c *conn, err error) *conn {
	l.must(err)
	l.t.Cleanup(func() { c.Close() })
	_, _, err = c.query()
	l.must(err)
	return c
}

func expectReset(t *testing.T, what string, c *conn) {
	t.Helper()
	if _, _, err := c.query(); !errors.Is(err, unix.ECONNRESET) && !errors.Is(err, unix.ECONNABORTED) {
		t.Errorf("%s: got %v, want a reset", what, err)
	}
}

func expectAnswer(t *testing.T, what string, c *conn) {
	t.Helper()
	if _, _, err := c.query(); err != nil {
		t.Errorf("%s: got %v, want an answer", what, err)
	}
}

func TestTheMeshResetsConnectionsToATaskThatIsGone(t *testing.T) {
	for name, depart := range departures() {
		t.Run(name, func(t *testing.T) {
			l := meshLab(t)
			entry, home := l.hosts[0], l.hosts[1]
			fromClient := l.connect(dial(l.client, "tcp", "", entry.addr+":8082"))
			fromHost := l.connect(dial(entry.Namespace, "tcp", "", "127.0.0.1:8082"))
			local := l.connect(dial(l.client, "tcp", "", home.addr+":8082"))
			draining := l.connect(dial(l.client, "tcp", "", entry.addr+":8083"))

			for _, h := range l.hosts {
				d := l.desired(h, meshPort{"tcp", 8082, nil}, meshPort{"tcp", 8083, nil})
				d.Ingress.Endpoints = depart(d.Ingress.Endpoints)
				l.must(h.kernel.Apply(t.Context(), d))
			}

			expectReset(t, "a client", fromClient)
			expectReset(t, "the host", fromHost)
			expectAnswer(t, "a draining task", draining)
			if name == "lost" {
				expectAnswer(t, "the task's own node", local)
			}
		})
	}
}

func TestContainersLoseTheirConnectionsToATaskThatIsGone(t *testing.T) {
	for name, depart := range departures() {
		t.Run(name, func(t *testing.T) {
			l, id, containers := threeHostOverlay(t)
			vip := network.VIP{
				Addr:     netip.MustParseAddr("10.1.1.2"),
				Backends: []netip.Addr{netip.MustParseAddr("10.1.1.12")},
			}
			l.change(id, func(o *network.Overlay) { o.VIPs = []network.VIP{vip} })
			remote := l.connect(dial(containers[0].Namespace, "tcp", "", "10.1.1.2:80"))
			local := l.connect(dial(containers[1].Namespace, "tcp", "", "10.1.1.2:80"))
			outgoing := l.connect(dial(containers[1].Namespace, "tcp", "", "10.1.1.11:80"))

			l.change(id, func(o *network.Overlay) {
				o.VIPs, o.Endpoints = []network.VIP{{Addr: vip.Addr}}, depart(o.Endpoints)
			})
			if name == "ended" {
				l.must(l.hosts[0].kernel.repair(t.Context()))
			} else {
				expectAnswer(t, "the task's own node", local)
				expectAnswer(t, "the task as a client", outgoing)
			}

			expectReset(t, "another node", remote)
		})
	}
}
