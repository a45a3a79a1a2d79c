package overlay

import (
	"net/netip"
	"testing"

	"shoal.dev/shoal/internal/engine"
)

// A database keeps its address through an update. Sockets that are still closing keep the old namespace alive, and the
// bridge sends frames to the port on which it has last seen their MAC address.
func TestAStoppedContainerLeavesItsAddressToItsSuccessor(t *testing.T) {
	l := newOverlayLab(t, 1)
	h, id := l.hosts[0], l.addOverlay(1)
	client := l.runIn(h, "client", id, "10.1.1.11")
	old := l.runIn(h, "old", id, "10.1.1.12")
	l.reaches(client, "10.1.1.12", "old", "10.1.1.11")

	l.must(h.kernel.Detach(t.Context(), "old"))
	l.runOn(h, "new", engine.Attachment{
		Networks: []engine.EndpointRequest{{Network: "bridge"}, {Network: id, Addr: netip.MustParseAddr("10.1.1.12")}},
	})

	l.doesNotReach(old.Namespace, "the stopped container", "10.1.1.11")
	l.reaches(client, "10.1.1.12", "new", "10.1.1.11")
}

// Open sockets and the kernel's delayed cleanup keep a removed segment's namespace alive.
func TestARemovedSegmentLeavesItsTunnelToTheNext(t *testing.T) {
	l := newOverlayLab(t, 1)
	h, id := l.hosts[0], l.addOverlay(1)
	l.runIn(h, "first", id, "10.1.1.11")

	lingering := l.handle(h.kernel.segments.get(id).ns)
	l.must(h.kernel.Detach(t.Context(), "first"))
	want := l.desiredOn(h)
	want.Overlays = nil
	l.must(h.kernel.Apply(t.Context(), want))

	if _, err := lingering.LinkByName(segmentTunnel); !isLinkNotFound(err) {
		t.Errorf("looking for the removed segment's tunnel: got the error %v, want it not found", err)
	}
	l.runIn(h, "second", id, "10.1.1.12")
}
