package overlay

import (
	"net"
	"testing"

	"shoal.dev/shoal/internal/network/netns"
)

// A connection counts once, on the task's node, whichever node it enters through. The counters are not drift.
func TestConnectionsAreCountedWhereTheTaskIs(t *testing.T) {
	l := meshLab(t)
	for _, h := range l.hosts {
		for _, from := range []*netns.Namespace{l.client, h.Namespace} {
			if _, _, err := query(from, "tcp", "", net.JoinHostPort(h.addr, "8081")); err != nil {
				t.Fatal(err)
			}
		}
	}

	for i, h := range l.hosts {
		got, err := h.kernel.Connections()
		if err != nil {
			t.Fatal(err)
		}

		want := uint64(0)
		if i == 0 {
			want = 6
		}

		if n := got[l.containers[0].ingress]; n != want || len(got) > 1 {
			t.Errorf("%s: %v, want %d", h.id, got, want)
		}

		l.sh(h.Namespace, "nft", "add table ip other") // forces a check of our tables
		l.must(h.kernel.repair(t.Context()))
		if len(h.kernel.changes) > 0 {
			t.Errorf("%s: repaired: %v", h.id, h.kernel.changes)
		}
	}
}
