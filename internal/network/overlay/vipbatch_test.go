package overlay

import (
	"errors"
	"net/netip"
	"sync"
	"testing"

	mdns "github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
)

func TestNewBackendsAreBatched(t *testing.T) {
	l := newOverlayLab(t, 1)
	id := l.addOverlay(1)
	set := l.hosts[0].kernel.sandboxes
	client := l.runIn(l.hosts[0], "client", id, "10.1.1.11")
	l.runIn(l.hosts[0], "server", id, "10.1.1.12")

	vip, server := netip.MustParseAddr("10.1.1.2"), netip.MustParseAddr("10.1.1.12")
	setBackends := func(backends ...netip.Addr) {
		l.change(id, func(o *network.Overlay) {
			o.VIPs = []network.VIP{{Addr: vip, Backends: backends}}
			o.Names = []network.Name{{Name: "web", Addrs: []netip.Addr{vip}}}
		})
	}
	wantRefused := func(when string) {
		t.Helper()
		if _, _, err := query(client.Namespace, "tcp", "", "10.1.1.2:80"); !errors.Is(err, unix.ECONNREFUSED) {
			t.Fatalf("%s: %v, want a refused connection", when, err)
		}
	}

	setBackends()
	set.batcher.running.Store(true) // as in the pause between two batches
	setBackends(server)
	wantRefused("before the batch")

	// Neither a new container nor one that resolves the name waits for the batch.
	l.reaches(l.runIn(l.hosts[0], "late", id, "10.1.1.13"), "10.1.1.2", "server", "10.1.1.13")
	wantRefused("after an unrelated change")
	if got := resolve(client.Namespace, "udp", "web", mdns.TypeA); got != "NOERROR 10.1.1.2" {
		t.Fatalf("web resolves to %q", got)
	}
	l.reaches(client, "10.1.1.2", "server", "10.1.1.11")

	setBackends()
	wantRefused("after the removal")

	setBackends(server)
	var batches sync.WaitGroup
	t.Cleanup(batches.Wait)
	batches.Go(func() { set.runVIPBatches(t.Context()) })
	l.eventually("the batch adds the backend", func() bool {
		got, _, _ := query(client.Namespace, "tcp", "", "10.1.1.2:80")
		return got == "server"
	})
}
