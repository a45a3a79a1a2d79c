package dispatch_test

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/dispatch"
	"shoal.dev/shoal/internal/link/protocol"
)

func TestNoCopyOfALostVolumeIsSwept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newVolumeWorld(t)
		var barrierErr error
		s := dispatch.New(dispatch.Config{
			Store:       w.store,
			Leader:      func() (http.RoundTripper, bool, error) { return nil, true, nil },
			ReadBarrier: func(context.Context) error { return barrierErr },
		})
		w.run(s)
		allowed := func(id string) bool {
			req := protocol.SweepRequest{VolumeID: id}
			return protocol.Post(t.Context(), w.dial(s, "n3"), protocol.PathSweep, req) == nil
		}

		if !allowed("v") || !allowed("forgotten") {
			t.Error("a copy stays although nobody can miss it")
		}

		barrierErr = store.ErrNotLeader
		if allowed("v") {
			t.Error("allowed without a quorum")
		}

		barrierErr = nil
		w.updateVolume(func(v *cluster.Volume) { v.Home = "removed" })
		if allowed("v") {
			t.Error("allowed for a lost volume")
		}
	})
}
