package policy

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	admission "shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/lib/reach"
)

func TestSafePolicyUsesWorkersIfThereAreAny(t *testing.T) {
	nodes := make([]swarm.Node, 2)
	nodes[0].Spec.Role, nodes[0].Description.Resources.MemoryBytes = swarm.NodeRoleManager, 1<<30
	nodes[1].Spec.Role, nodes[1].Description.Resources.MemoryBytes = swarm.NodeRoleWorker, 16<<30

	if got := newSafePolicy("shop", nodes[:1]); got.Constraints != nil || got.Total.MemoryBytes != minSafeQuota {
		t.Errorf("one server: got %+v, want no constraint and the smallest quota", got)
	}

	got := newSafePolicy("shop", nodes)
	if !slices.Equal(got.Constraints, []string{"node.role==worker"}) || got.Total.MemoryBytes != 16<<30 {
		t.Errorf("with a worker: got %+v, want only the worker and its memory", got)
	}
}

// The firewall's rule for "public" accepts no address in [reach.NonPublicSubnets].
func TestSafePolicyExcludesMetadataServices(t *testing.T) {
	service := admission.Fill(new(newSafePolicy("shop", nil)), swarm.ServiceSpec{})
	egress, err := cluster.EgressOf(service.Labels)
	if err != nil || egress.String() != "public" {
		t.Fatalf("got the egress %s and %v, want public alone", egress, err)
	}

	for _, address := range []string{"169.254.169.254", "fd00:ec2::254", "168.63.129.16", "100.100.100.200"} {
		excludes := func(p netip.Prefix) bool { return p.Contains(netip.MustParseAddr(address)) }
		if !slices.ContainsFunc(reach.NonPublicSubnets(), excludes) {
			t.Errorf("%s counts as public, want it excluded", address)
		}
	}
}
