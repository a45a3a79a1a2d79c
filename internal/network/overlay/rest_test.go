package overlay

import (
	"testing"
	"time"
)

func TestARepairSkipsOnlySegmentsWithoutContainers(t *testing.T) {
	l, id, containers := threeHostOverlay(t)
	k := l.hosts[0].kernel
	seg := k.segments.get(id)
	isRepaired := func() bool {
		l.must(k.repair(t.Context()))
		tunnel, err := seg.nl.LinkByName(segmentTunnel)
		l.must(err)
		l.must(seg.nl.LinkDel(tunnel))

		k.mu.Lock()
		defer k.mu.Unlock()
		l.must(k.reconcileSparing(t.Context(), time.Hour))

		_, err = seg.nl.LinkByName(segmentTunnel)
		return err == nil
	}

	if !isRepaired() {
		t.Error("got no tunnel in a segment with containers")
	}
	l.allReachAll(containers)

	for _, sb := range k.sandboxes.attachedTo(id) {
		l.must(k.Detach(t.Context(), sb.ID))
	}
	if isRepaired() {
		t.Error("the repair has read a segment without containers")
	}
}
