package network

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/network/dns"
)

func TestNamesOfTheOnlyReplicaOutlastItsTask(t *testing.T) {
	const run = swarm.TaskStateRunning
	vip, own := addrs("10.1.0.2"), addrs("10.1.0.10")
	unchanged := map[string][]netip.Addr{"myhost": own, "myhost" + dns.OwnSuffix: nil}

	for name, c := range map[string]struct {
		edit func(*cluster.Service, *cluster.Task)
		want map[string][]netip.Addr
	}{
		"one replica": {func(*cluster.Service, *cluster.Task) {}, map[string][]netip.Addr{
			"myhost": vip, "myhost" + dns.OwnSuffix: own,
			"shop-app-1": vip, "shop-app-1" + dns.OwnSuffix: own,
			"0123456789ab": own, "tasks.app": own,
		}},
		"a generated hostname": {
			func(_ *cluster.Service, t *cluster.Task) { t.Hostname, t.Spec.ContainerSpec.Hostname = "kept", "" },
			map[string][]netip.Addr{"kept": own, "shop-app-1": vip}},
		"the service's name as hostname": {
			func(_ *cluster.Service, t *cluster.Task) { t.Spec.ContainerSpec.Hostname = "app" },
			map[string][]netip.Addr{"app": vip, "app" + dns.OwnSuffix: nil}},
		"two replicas": {func(s *cluster.Service, _ *cluster.Task) { *s.Spec.Mode.Replicated.Replicas = 2 }, unchanged},
		"no VIP":       {func(s *cluster.Service, _ *cluster.Task) { s.Endpoint.VirtualIPs = nil }, unchanged},
		"mode swarm":   {func(_ *cluster.Service, t *cluster.Task) { t.Labels = nil }, unchanged},
	} {
		s := serviceOn("app", "a", "10.1.0.2", "app")
		s.Spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(uint64(1))}
		s.Spec.Labels = map[string]string{
			cluster.LabelStack:      "shop",
			cluster.LabelCompatMode: "compose",
		}

		replica := withAddr(task("t", "app", "n1", "", run, run), "a", "10.1.0.10", 1)
		replica.ServiceName, replica.Labels = "shop_app", s.Spec.Labels
		replica.Spec.ContainerSpec = &swarm.ContainerSpec{Hostname: "MyHost"}
		replica.Status.ContainerStatus = &swarm.ContainerStatus{ContainerID: "0123456789abcdef"}
		c.edit(s, replica)

		in := Input{
			Nodes:    []*cluster.Node{node("n1", 1, swarm.NodeStateReady)},
			Services: []*cluster.Service{s},
			Tasks:    []*cluster.Task{replica},
		}
		got := map[string][]netip.Addr{}
		for _, n := range DeriveOverlays(in, []*cluster.Network{overlayNetwork("a", "10.1.0.0/24", "4097")})[0].Names {
			got[n.Name] = n.Addrs
		}

		for host, want := range c.want {
			if !slices.Equal(got[host], want) {
				t.Errorf("%s: %s resolves to %v, want %v", name, host, got[host], want)
			}
		}
	}
}
