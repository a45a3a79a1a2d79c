package dispatch_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/link/protocol"
)

func TestANodeBeforeThePreviousReleaseGetsNoSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "m1", "n1")
		link := w.dial(w.startLeader(), "n1")

		_, err := openSession(t, link, protocol.SessionRequest{Level: cluster.PreviousLevel - 1})
		if want := "before " + cluster.PreviousRelease; !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
		if _, err := openSession(t, link, protocol.SessionRequest{Level: cluster.PreviousLevel}); err != nil {
			t.Errorf("a node of the release before: %v", err)
		}
	})
}
