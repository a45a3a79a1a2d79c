package address_test

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/address"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func putOverlay(s *plantest.Swarm, id string, subnets ...string) {
	s.Helper()
	n := &cluster.Network{}
	n.ID, n.Spec.Name = id, id
	n.IPAMOptions = &swarm.IPAMOptions{}
	for _, p := range subnets {
		n.IPAMOptions.Configs = append(n.IPAMOptions.Configs, swarm.IPAMConfig{Subnet: netip.MustParsePrefix(p)})
	}
	s.Put(n)
}

func onNetworks(networks ...string) func(*cluster.Service) {
	return func(v *cluster.Service) {
		v.Spec.TaskTemplate.Networks = nil
		for _, n := range networks {
			v.Spec.TaskTemplate.Networks = append(v.Spec.TaskTemplate.Networks,
				swarm.NetworkAttachmentConfig{Target: n})
		}
	}
}

func putTaskOn(s *plantest.Swarm, service string, networks ...string) *cluster.Task {
	t := putTask(s, service)
	plantest.Change(s, t.ID, func(t *cluster.Task) {
		for _, n := range networks {
			t.Spec.Networks = append(t.Spec.Networks, swarm.NetworkAttachmentConfig{Target: n})
		}
	})
	return t
}

func TestATaskHasAnAddressOnEachOfItsNetworks(t *testing.T) {
	s := plantest.New(t)
	var p address.Planner
	putIngress(s, "10.0.0.0/24")
	putOverlay(s, "a", "10.1.0.0/24")
	putOverlay(s, "b", "10.2.0.0/25")
	s.Service("web", 1, publish(8080), onNetworks("a", "b"))
	task := putTaskOn(s, "web", "a", "b")
	host := putTaskOn(s, "quiet", "host")
	lost := putTaskOn(s, "quiet", "gone")
	s.Settle(p)
	got := reload(s, task)
	if len(got.NetworksAttachments) != 3 || got.NetworksAttachments[0].Network.ID != "ing" {
		t.Fatalf("%+v", got.NetworksAttachments)
	}

	for n, subnet := range map[string]string{"ing": "10.0.0.0/24", "a": "10.1.0.0/24", "b": "10.2.0.0/25"} {
		a := got.Address(n)
		if !netip.MustParsePrefix(subnet).Contains(a) ||
			plantest.Get[*cluster.Claim](s, cluster.ClaimAddr(n, a)).Owner != task.ID {
			t.Errorf("on %s: %v", n, a)
		}
	}

	if h := reload(s, host); h.Status.State != swarm.TaskStatePending || len(h.NetworksAttachments) != 0 {
		t.Errorf("a task on the host's network: %+v", h.Status)
	}

	l := reload(s, lost)
	if l.Status.State != swarm.TaskStateNew ||
		l.Status.Err != "network gone no longer exists: update the service to use another one" {
		t.Errorf("%+v", l.Status)
	}
}

// A task gets all of its addresses or none, since a partial allocation would leak.
func TestAllAddressesOrNone(t *testing.T) {
	s := plantest.New(t)
	var p address.Planner
	putOverlay(s, "a", "10.1.0.0/24")
	putOverlay(s, "full", "10.2.0.0/30") // one address beside the gateway
	s.Service("web", 1)
	first, second := putTaskOn(s, "web", "a", "full"), putTaskOn(s, "web", "a", "full")
	s.Settle(p)
	waiting := 0
	for _, task := range []*cluster.Task{reload(s, first), reload(s, second)} {
		if task.Status.State == swarm.TaskStateNew {
			waiting++
			if len(task.NetworksAttachments) != 0 ||
				task.Status.Err != "could not find an available IP in subnet 10.2.0.0/30 of network full" {
				t.Errorf("%+v", task)
			}
		}
	}

	claims := 0
	for range store.ListPrefix[*cluster.Claim](s.Store.Snapshot(), "addr/a/") {
		claims++
	}

	if waiting != 1 || claims != 1 {
		t.Errorf("%d tasks wait, %d addresses of network a are taken", waiting, claims)
	}
}

func TestVirtualAddresses(t *testing.T) {
	s := plantest.New(t)
	var p address.Planner
	s.Node("n")
	putOverlay(s, "a", "10.1.0.0/24")
	putOverlay(s, "b", "10.2.0.0/24")
	s.Service("web", 1, onNetworks("a", "host", "b"))
	s.Service("rr", 1, onNetworks("a"), func(v *cluster.Service) {
		v.Spec.EndpointSpec = &swarm.EndpointSpec{Mode: swarm.ResolutionModeDNSRR}
	})
	s.Settle(p)
	web := func() []swarm.EndpointVirtualIP { return plantest.Get[*cluster.Service](s, "web").Endpoint.VirtualIPs }
	had := web()
	if len(had) != 2 || had[0].NetworkID != "a" || !netip.MustParsePrefix("10.1.0.0/24").Contains(had[0].Addr.Addr()) ||
		had[1].NetworkID != "b" || had[1].Addr.Bits() != 24 {
		t.Fatalf("%+v", had)
	}

	if v := plantest.Get[*cluster.Service](s, "rr").Endpoint.VirtualIPs; v != nil {
		t.Errorf("a dnsrr service has %+v", v)
	}

	// Leaving a network keeps the other VIP. The dropped VIP is freed once the nodes have caught up.
	plantest.Change(s, "web", onNetworks("b"))
	s.Settle(p)
	if now := web(); !slices.Equal(now, had[1:]) {
		t.Errorf("%+v", now)
	}

	freed := cluster.ClaimAddr("a", had[0].Addr.Addr())
	if c := plantest.Get[*cluster.Claim](s, freed); c.ReleasedAt == 0 {
		t.Error("the address is still held")
	}

	s.AppliedVersions["n"] = s.Store.Index()
	s.Settle(p)
	if _, ok := store.Get[*cluster.Claim](s.Store.Snapshot(), freed); ok {
		t.Error("the address was not freed")
	}

	v := plantest.Get[*cluster.Service](s, "web")
	_, err := s.Store.Update(t.Context(), func(tx *store.Tx) error { tx.Write(store.Delete(v)); return nil })
	if err != nil {
		t.Fatal(err)
	}

	s.Settle(p)
	if c := plantest.Get[*cluster.Claim](s, cluster.ClaimAddr("b", had[1].Addr.Addr())); c.ReleasedAt == 0 {
		t.Error("the address of a removed service is still held")
	}
}

// A dual-stack network yields an address of each family; both are claimed and released alike. When one subnet is
// full, the next is used.
func TestFamiliesAndSubnets(t *testing.T) {
	s := plantest.New(t)
	var p address.Planner
	s.Node("n")
	putOverlay(s, "both", "fd01::/64", "10.1.0.0/24")
	putOverlay(s, "two", "10.2.0.0/30", "10.3.0.0/30") // an address each beside the gateways
	s.Service("web", 1, onNetworks("both"))
	s.Service("rr", 1)
	s.Settle(p)
	web := plantest.Get[*cluster.Service](s, "web").Endpoint.VirtualIPs
	if len(web) != 2 || !web[0].Addr.Addr().Is4() || web[1].Addr.Bits() != 64 || web[1].NetworkID != "both" {
		t.Fatalf("virtual addresses: %+v", web)
	}

	seen := map[netip.Addr]bool{web[0].Addr.Addr(): true, web[1].Addr.Addr(): true}
	var last *cluster.Task
	for range 50 {
		last = putTaskOn(s, "web", "both")
		s.Settle(p)
		got := reload(s, last).Addresses("both")
		if len(got) != 2 || !netip.MustParsePrefix("10.1.0.0/24").Contains(got[0].Addr()) ||
			!netip.MustParsePrefix("fd01::/64").Contains(got[1].Addr()) || got[1].Bits() != 64 {
			t.Fatalf("%v", got)
		}

		for _, a := range got {
			if seen[a.Addr()] || a.Addr() == netip.MustParseAddr("fd01::1") ||
				plantest.Get[*cluster.Claim](s, cluster.ClaimAddr("both", a.Addr())).Owner != last.ID {
				t.Errorf("%s has the wrong owner", a)
			}

			seen[a.Addr()] = true
		}
	}

	freed := reload(s, last).Addresses("both")
	plantest.Change(s, last.ID, func(t *cluster.Task) { t.Status.State = swarm.TaskStateFailed })
	s.Settle(p)
	for _, a := range freed {
		if c := plantest.Get[*cluster.Claim](s, cluster.ClaimAddr("both", a.Addr())); c.ReleasedAt == 0 {
			t.Errorf("%s of an ended task is still held", a)
		}
	}

	one, two, three := putTaskOn(s, "rr", "two"), putTaskOn(s, "rr", "two"), putTaskOn(s, "rr", "two")
	s.Settle(p)
	got := map[string]int{}
	for _, task := range []*cluster.Task{one, two, three} {
		got[reload(s, task).Address("two").String()+reload(s, task).Status.Err]++
	}

	if got["10.2.0.2"] != 1 || got["10.3.0.2"] != 1 ||
		got["invalid IPcould not find an available IP in subnet 10.2.0.0/30, 10.3.0.0/30 of network two"] != 1 {
		t.Errorf("two subnets: %v", got)
	}
}
