package overlay

import (
	"bytes"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"

	apinetwork "github.com/moby/moby/api/types/network"
	"github.com/vishvananda/netlink"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
)

// restartWithLog reopens h's Kernel and returns its log of errors.
func (l *lab) restartWithLog(h *labHost) *bytes.Buffer {
	var log bytes.Buffer
	l.must(h.kernel.Close())
	h.cfg.Log = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelError}))
	l.open(h)
	return &log
}

// wantFailure asserts that repeated checks succeed and report a failure, and no repair, and that it is logged once.
func (l *lab) wantFailure(h *labHost, log *bytes.Buffer, networkID, what string) {
	l.t.Helper()
	_, err := h.kernel.Check(l.t.Context()) // makes the repairs that are possible
	l.must(err)
	logged := log.String()

	found, err := h.kernel.Check(l.t.Context())
	l.must(err)

	isWanted := func(f network.Finding) bool { return f.Network == networkID && strings.Contains(f.What, what) }
	isRepair := func(f network.Finding) bool { return !strings.HasPrefix(f.What, "cannot ") }
	if !slices.ContainsFunc(found, isWanted) || slices.ContainsFunc(found, isRepair) {
		l.t.Errorf("found %q, want %q", found, what)
	}
	if !strings.Contains(logged, what) || log.String() != logged {
		l.t.Errorf("want %q once in the log:\n%s", what, log)
	}
}

// wantRecovery asserts that one check leaves nothing to find.
func (l *lab) wantRecovery(h *labHost) {
	l.t.Helper()
	_, err := h.kernel.Check(l.t.Context())
	l.must(err)

	if found, err := h.kernel.Check(l.t.Context()); err != nil || len(found) > 0 {
		l.t.Errorf("found %q, %v", found, err)
	}
}

// replaceLink replaces the interface of blocker's name with blocker.
func (l *lab) replaceLink(nl *netns.Handle, blocker netlink.Link) {
	old, err := nl.LinkByName(blocker.Attrs().Name)
	l.must(err)
	l.must(nl.LinkDel(old))
	l.must(nl.LinkAdd(blocker))
}

func TestAFailingOverlayCostsOnlyItself(t *testing.T) {
	l := newOverlayLab(t, 2)
	h := l.hosts[0]
	log := l.restartWithLog(h)

	bad, good := l.addOverlay(1), l.addOverlay(2)
	addr, addr6 := netip.MustParseAddr("10.1.1.11"), netip.MustParseAddr("fd01::11")
	l.change(bad, func(o *network.Overlay) {
		o.MTU = 1000 // too small for IPv6
		o.Subnets = append(o.Subnets, network.Subnet{
			Prefix:  netip.MustParsePrefix("fd01::/64"),
			Gateway: netip.MustParseAddr("fd01::1"),
		})
		o.Endpoints = []network.Endpoint{{Addr: addr, Addr6: addr6, NodeID: h.id}}
	})

	a := l.runIn(h, "a", good, "10.1.2.11")
	l.runIn(l.hosts[1], "b", good, "10.1.2.12")
	l.reaches(a, "10.1.2.12", "b", "10.1.2.11")

	const reason = "IPv6 needs an MTU of 1280"
	l.wantFailure(h, log, bad, reason)

	req := engine.Attachment{Networks: []engine.EndpointRequest{{Network: bad, Addr: addr, Addr6: addr6}}}
	if _, err := h.kernel.Attach(t.Context(), "c", req); err == nil || !strings.Contains(err.Error(), reason) {
		t.Errorf("attaching to the failed network: %v", err)
	}

	l.change(bad, func(o *network.Overlay) { o.MTU = 0 })
	l.runOn(h, "c", req)
	l.wantRecovery(h)
}

func TestAFailureGoesWithItsNetwork(t *testing.T) {
	l := newOverlayLab(t, 1)
	h := l.hosts[0]
	d := l.desired(h)
	d.Overlays = []*network.Overlay{l.nets[l.addOverlay(1)]} // the host is none of its peers
	l.must(h.kernel.Apply(t.Context(), d))

	l.applyAll()
	if found, err := h.kernel.Check(t.Context()); err != nil || len(found) > 0 {
		t.Errorf("found %q, %v", found, err)
	}
}

func TestAFailingContainerCostsOnlyItself(t *testing.T) {
	l := newOverlayLab(t, 2)
	h := l.hosts[0]
	log := l.restartWithLog(h)

	id := l.addOverlay(1)
	broken := l.runIn(h, "broken", id, "10.1.1.11")
	inside := l.handle(broken.Namespace)
	blocker := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "eth0", TxQLen: -1}}
	l.replaceLink(inside, blocker)
	l.sh(broken.Namespace, "ip", "link", "del", "eth1")
	l.wantFailure(h, log, id, "container broken")

	a := l.runIn(h, "a", id, "10.1.1.12")
	l.runIn(l.hosts[1], "b", id, "10.1.1.13")
	l.reaches(a, "10.1.1.13", "b", "10.1.1.12")

	l.must(inside.LinkDel(blocker))
	l.wantRecovery(h)
	l.reaches(broken, "10.1.1.13", "b", "10.1.1.11")
}

func TestAFailingBridgeCostsOnlyItself(t *testing.T) {
	l := newOverlayLab(t, 1)
	h := l.hosts[0]
	_, err := h.kernel.CreateNetwork(t.Context(), apinetwork.CreateRequest{
		Name:    "local",
		Options: map[string]string{"com.docker.network.bridge.name": "taken"},
	})
	l.must(err)

	host := l.handle(h.Namespace)
	blocker := netlink.NewVeth(netlink.LinkAttrs{Name: "taken", TxQLen: -1})
	blocker.PeerName = "peer"
	l.replaceLink(host, blocker)
	log := l.restartWithLog(h)
	l.runIn(h, "a", l.addOverlay(1), "10.1.1.11")
	l.wantFailure(h, log, "", "interface taken is of type veth")

	l.must(host.LinkDel(blocker))
	l.wantRecovery(h)
}
