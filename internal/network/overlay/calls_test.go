package overlay

import (
	"net"
	"net/netip"
	"testing"
	"time"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/virtual"
)

func (l *overlayLab) scanCallsOfDB(h *labHost) network.CallState {
	return h.kernel.ScanCalls(l.desiredOn(h).Overlays)["db"]
}

func TestACallToASleepersFormerAddressReachesItsSuccessor(t *testing.T) {
	l := newOverlayLab(t, 2)
	id, h := l.addOverlay(1), l.hosts[0]
	client := l.runIn(h, "client", id, "10.1.1.11")
	former, next := []netip.Addr{netip.MustParseAddr("10.1.1.12")}, []netip.Addr{netip.MustParseAddr("10.1.1.13")}

	setSleeper := func(s network.Sleeper) {
		s.ServiceID, s.Stack = "db", "shop"
		old := l.nets[id]
		l.change(id, func(o *network.Overlay) {
			o.Sleepers, o.VIPs = []network.Sleeper{s}, nil
			*o = *network.KeepFormerAddrs([]*network.Overlay{old}, []*network.Overlay{o})[0]
		})
	}
	setSleeper(network.Sleeper{Nap: 7, Addrs: former, Held: former})

	var c net.Conn
	connected := make(chan error, 1)
	go func() {
		connected <- client.Do(func() (err error) {
			c, err = net.DialTimeout("tcp", "10.1.1.12:80", time.Minute)
			return err
		})
	}()
	if got := <-h.kernel.Calls(); got != "db" || l.scanCallsOfDB(h) != network.CallWaiting {
		t.Errorf("got a call to %q in the state %d, want one that waits for db", got, l.scanCallsOfDB(h))
	}

	setSleeper(network.Sleeper{Nap: 7, Addrs: next, Held: next})
	l.runIn(l.hosts[1], "successor", id, "10.1.1.13")
	setSleeper(network.Sleeper{Addrs: next, Backends: next})
	l.must(<-connected)
	if got := l.scanCallsOfDB(h); got != network.CallOpen {
		t.Errorf("got the state %d, want an open connection", got)
	}

	l.must(c.Close())
	if got := l.scanCallsOfDB(h); got != network.NoCall {
		t.Errorf("got the state %d after the connection's end, want none", got)
	}
	l.reaches(client, "10.1.1.12", "successor", "10.1.1.11")
}

func TestACallerThatCannotBeWatchedKeepsItsVIPs(t *testing.T) {
	l := newOverlayLab(t, 1)
	id, h := l.addOverlay(1), l.hosts[0]
	client := l.runIn(h, "client", id, "10.1.1.11")
	l.runIn(h, "server", id, "10.1.1.12")

	// As on a kernel without NFLOG, the daemon cannot bind the group.
	taken, err := virtual.OpenCallLog(client.Namespace)
	l.must(err)
	defer taken.Close()

	vip, server := netip.MustParseAddr("10.1.1.2"), netip.MustParseAddr("10.1.1.12")
	l.change(id, func(o *network.Overlay) {
		o.VIPs = []network.VIP{{Addr: vip, Backends: []netip.Addr{server}}}
		o.Sleepers = []network.Sleeper{{ServiceID: "db", Stack: "shop", Addrs: []netip.Addr{vip, server}}}
	})

	l.reaches(client, "10.1.1.2", "server", "10.1.1.11")
	if got := l.scanCallsOfDB(h); got != network.CallUnknown {
		t.Errorf("got the state %d, want it to be unknown", got)
	}
}
