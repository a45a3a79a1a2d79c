package idle_test

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/idle"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestAMountSharedWithAnAwakeServiceKeepsAStackAwake(t *testing.T) {
	for _, tt := range []struct {
		ofSleeper, ofAwake mount.Mount
		staysAwake         bool
	}{
		{mount.Mount{Source: "sockets"}, mount.Mount{Source: "sockets", ReadOnly: true}, true},
		{mount.Mount{Source: "/run/db"}, mount.Mount{Source: "/run/db/db.sock"}, true},
		{mount.Mount{Source: "/run/db/"}, mount.Mount{Source: "/run"}, true},
		{mount.Mount{Source: "sockets", ReadOnly: true}, mount.Mount{Source: "sockets"}, false},
		{mount.Mount{Source: "data"}, mount.Mount{Source: "data2"}, false},
		{mount.Mount{Target: "/anonymous"}, mount.Mount{Target: "/anonymous"}, false},
	} {
		h := newHarness(t, "shop")
		plantest.Change(h.Swarm, "shop_db", func(s *cluster.Service) {
			s.Spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{tt.ofSleeper}
		})
		h.Service("shop_app", 1, func(s *cluster.Service) {
			s.Spec.Labels = map[string]string{cluster.LabelStack: "shop"}
			s.Spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{tt.ofAwake}
		})

		reason := idle.Describe(h.Store.Snapshot(), "shop", nil, h.Now).Reason
		if strings.Contains(reason, "may call shop_db through a socket") != tt.staysAwake {
			t.Errorf("%+v: got the reason %q", tt, reason)
		}
	}
}
