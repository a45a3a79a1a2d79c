package dispatch_test

import (
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/link/protocol"
)

func TestClocksOfNodesAreCompared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1")
		srv := w.startLeader()
		for _, tt := range []struct{ ahead, want time.Duration }{
			{29 * time.Second, 0}, {10 * time.Minute, 10 * time.Minute}, {-10 * time.Minute, -10 * time.Minute}, {0, 0},
		} {
			resp, err := sendHeartbeat(t, w.dial(srv, "n1"),
				protocol.HeartbeatRequest{Clock: time.Now().Add(tt.ahead)})
			if err != nil || resp.Clock.IsZero() {
				t.Fatalf("%+v, %v", resp, err)
			}

			if got := srv.ClockOffset("n1"); (got - tt.want).Abs() > time.Second {
				t.Errorf("a clock %s ahead: %s", tt.ahead, got)
			}
		}

		forwarded := protocol.LivenessRequest{Nodes: []protocol.NodeContact{{NodeID: "n1", ClockOffset: time.Hour}}}
		if err := protocol.Post(t.Context(), w.dial(srv, "m1"), protocol.PathLiveness, forwarded); err != nil {
			t.Fatal(err)
		}

		if got := srv.ClockOffset("n1"); got != time.Hour {
			t.Errorf("offset reported by another manager: %s", got)
		}

		if got := srv.ClockOffset("n9"); got != 0 {
			t.Errorf("offset of an unknown node: %s", got)
		}
	})
}
