package link

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// Managers from an older, an equal and a newer epoch open Raft connections.
func TestRaftOfAnEpochThatIsOverIsRefused(t *testing.T) {
	s := newSwarm(t, "sw1")
	var mine, theirs atomic.Uint64
	srv := startServer(t, ServerConfig{Identity: s.manager("m1"), Handler: echoPeer, Epoch: mine.Load})
	layer := srv.RaftLayer()
	other := startServer(t, ServerConfig{Identity: s.manager("m2"), Handler: echoPeer, Epoch: theirs.Load}).RaftLayer()
	for _, tc := range []struct {
		mine, theirs uint64
		ok           bool
	}{{0, 0, true}, {1, 0, true}, {0, 1, true}, {1, 1, true}, {2, 2, true}, {2, 3, true},
		{2, 1, false}, {2, 0, false}, {3, 2, false}} {
		mine.Store(tc.mine)
		theirs.Store(tc.theirs)
		accepted := make(chan struct{})
		go func() {
			defer close(accepted)
			if tc.ok {
				if c, err := layer.Accept(); err == nil {
					c.Close()
				}
			}
		}()

		c, err := other.Dial(raft.ServerAddress(srv.Addr().String()), 5*time.Second)
		if err == nil {
			c.Close()
		}

		if (err == nil) != tc.ok {
			t.Errorf("a manager of epoch %d with one of epoch %d: %v", tc.theirs, tc.mine, err)
		}

		if !tc.ok && (err == nil || !strings.Contains(err.Error(), "manager m2 is of epoch")) {
			t.Errorf("the refusal says %v", err)
		}

		<-accepted
	}

	for protos, want := range map[string]uint64{"": 0, "shoal-raft/1": 0, "shoal-epoch/7": 7, "shoal-epoch/x": 0, "shoal-epoch/99999999999999999999": 0} {
		if got := parseEpoch([]string{"shoal-raft/1", protos}); got != want {
			t.Errorf("%q says epoch %d", protos, got)
		}
	}
}
