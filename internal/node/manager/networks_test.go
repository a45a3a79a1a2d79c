package manager

import (
	"testing"

	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/node/rpc"
)

func TestAWorkerSeesOnlyNetworksThatItMayUse(t *testing.T) {
	m := newTestSwarm(t)
	m.cfg.Control.Activate(m.backend)
	for name, attachable := range map[string]bool{"open": true, "closed": false} {
		id, err := m.cfg.Control.CreateNetwork(t.Context(),
			network.CreateRequest{Name: name, Driver: "overlay", Attachable: attachable})
		if err != nil {
			t.Fatal(err)
		}

		for node, visible := range map[string]bool{"w1": attachable, "m2": true} {
			out, err := m.applyAttach(t.Context(), rpc.AttachRequest{NodeID: node, Find: name})
			if err != nil || (len(out.Network.IPAM.Config) > 0) != visible {
				t.Errorf("%s looks up %s: %+v, %v", node, name, out.Network, err)
			}

			if _, err := m.applyAttach(t.Context(), rpc.AttachRequest{NodeID: node, Find: id[:12]}); (err == nil) != visible {
				t.Errorf("%s looks up %s by an ID prefix: %v", node, name, err)
			}
		}
	}
}
