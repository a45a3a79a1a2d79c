package overlay

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/network"
)

// prepare applies a step of the switch to a plain network.
func (l *overlayLab) prepare(id string, step network.SwitchStep) {
	l.t.Helper()
	o := *l.nets[id]
	o.Switch, o.Peers = step, nil
	for i, h := range l.hosts {
		o.Peers = append(o.Peers, network.Peer{NodeID: h.id, Underlay: h.underlay(), WireGuard: h.wireGuardPeer(i)})
	}

	l.nets[id] = &o
	for _, h := range l.hosts {
		d := l.desiredOn(h)
		d.Ingress = nil
		l.must(h.kernel.Apply(l.t.Context(), d))
	}
}

func TestSwitchOfAnOverlay(t *testing.T) {
	l, _, id := newEncryptedLab(t, 2)
	a := l.runIn(l.hosts[0], "a", id, "10.1.2.2")
	l.runIn(l.hosts[1], "b", id, "10.1.2.3")
	kernel := l.hosts[0].kernel
	wantMTU := func(mtu string) {
		t.Helper()
		if got := l.sh(a.Namespace, "ip", "link", "show", "eth1"); !strings.Contains(got, "mtu "+mtu) {
			t.Errorf("got %s, want the MTU %s", got, mtu)
		}
		l.reaches(a, "10.1.2.3", "b", "10.1.2.2")
	}

	l.prepare(id, network.SwitchShrinking-1)
	wantMTU("1450")
	if err := kernel.CheckSwitch(network.SwitchShrinking); !errdefs.IsUnavailable(err) {
		t.Errorf("a step that is to come: %v", err)
	}

	next := *l.nets[id]
	next.Switch = network.SwitchShrinking
	kernel.want.Overlays = []*network.Overlay{&next} // as after an interrupted Apply
	if err := kernel.CheckSwitch(network.SwitchShrinking); !errdefs.IsUnavailable(err) {
		t.Errorf("a step that is received, but not applied: %v", err)
	}

	l.prepare(id, network.SwitchShrinking)
	wantMTU("1370")
	l.must(kernel.CheckSwitch(network.SwitchShrinking))

	l.change(id, func(o *network.Overlay) { o.Switch = 0 }) // taken back
	wantMTU("1450")

	// WireGuard fails just as the network is marked, because the swarm has a key that the host has not.
	marked := *l.nets[id]
	marked.Encrypted = true
	marked.Peers = []network.Peer{{NodeID: l.hosts[0].id, WireGuard: network.WireGuardIdentity{Key: "lost"}}}
	d := l.desiredOn(l.hosts[0])
	d.Overlays = []*network.Overlay{&marked}
	wire := l.tap()
	l.must(kernel.Apply(t.Context(), d))
	if err := l.send(a.Namespace, "10.1.2.3:80", "in the open"); err == nil || wire.count("in the open") > 0 {
		t.Errorf("the plain tunnel is still in use: %v", err)
	}
}

func TestSwitchKeepsIPv6OnASmallLink(t *testing.T) {
	l, _, id := newEncryptedLab(t, 1)
	h := l.hosts[0]
	l.sh(h.kernel.host, "ip", "link", "set", "eth0", "mtu", "1400")
	l.nets[id].Subnets = append(l.nets[id].Subnets, network.Subnet{Prefix: netip.MustParsePrefix("fd00:2::/64")})
	l.runIn(h, "a", id, "10.1.2.2")

	l.prepare(id, network.SwitchShrinking-1)
	err := h.kernel.CheckSwitch(network.SwitchShrinking - 1)
	if err == nil || !strings.Contains(err.Error(), "encryption leaves 1270") {
		t.Errorf("got %v, want a refusal", err)
	}
}

// The question for a tunnel itself interrupts the repair that is under way.
func TestAnInterruptedRepairKeepsTheTunnels(t *testing.T) {
	l, _, id := newEncryptedLab(t, 2)
	l.prepare(id, network.SwitchShrinking-1)
	kernel := l.hosts[0].kernel

	interrupted, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := kernel.Check(interrupted); !errors.Is(err, context.Canceled) {
		t.Fatalf("the repair ended with %v, want it interrupted", err)
	}

	_, err := kernel.TunnelTo(t.Context(), l.hosts[1].id, true)
	l.must(err)
}
