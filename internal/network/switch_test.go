package network

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// A node without a key stays on a mesh that is only being prepared.
func TestDeriveDuringASwitch(t *testing.T) {
	in := Input{Network: ingressNetwork()}
	in.Nodes = []*cluster.Node{node("n1", 1, swarm.NodeStateReady), node("n2", 2, swarm.NodeStateReady)}
	in.Nodes[0].Encryption.Key = "a"
	before := Derive(in)

	in.Switch = cluster.SwitchTesting
	mesh := Diff(before, Derive(in)).Apply(before)
	if mesh.Encrypted || len(mesh.Nodes) != 2 || mesh.Nodes[0].WireGuard.Key != "a" {
		t.Errorf("got %+v, want a plain mesh of two nodes, with the first one's key", mesh)
	}
	if d := (Desired{Ingress: mesh}); !d.HasReached(cluster.SwitchTesting) || d.HasReached(cluster.SwitchShrinking) {
		t.Errorf("the mesh is at step %d, want 1", mesh.Switch)
	}

	in.Switch = cluster.SwitchReplacing
	in.Network.Encrypt()
	if mesh := Derive(in); mesh.Switch != 0 || !(Desired{Ingress: mesh}).HasReached(cluster.SwitchReplacing) {
		t.Errorf("the encrypted mesh is %+v", mesh)
	}
}
