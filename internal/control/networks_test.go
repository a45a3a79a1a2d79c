package control_test

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	apinetwork "github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
)

func overlayRequest(name string, change ...func(*apinetwork.CreateRequest)) apinetwork.CreateRequest {
	r := apinetwork.CreateRequest{Name: name, Driver: "overlay"}
	for _, f := range change {
		f(&r)
	}
	return r
}

func withSubnet(prefix string) func(*apinetwork.CreateRequest) {
	return func(r *apinetwork.CreateRequest) {
		r.IPAM = &apinetwork.IPAM{Config: []apinetwork.IPAMConfig{{Subnet: netip.MustParsePrefix(prefix)}}}
	}
}

func withOption(k, v string) func(*apinetwork.CreateRequest) {
	return func(r *apinetwork.CreateRequest) { r.Options = map[string]string{k: v} }
}

func mustGetNetwork(t *testing.T, s *store.Store, name string) *cluster.Network {
	t.Helper()
	n, ok := s.Snapshot().NetworkByName(name)
	if !ok {
		t.Fatalf("no network %s", name)
	}
	return n
}

func TestNetworksGetSubnetsAndIdentifiersOfTheirOwn(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	for _, r := range []apinetwork.CreateRequest{
		overlayRequest("a"), overlayRequest("mine", withSubnet("10.0.2.0/23")),
		overlayRequest("b"), overlayRequest("c"),
		overlayRequest("vni", withOption(cluster.OptionVNI, "5000")),
	} {
		if _, err := c.CreateNetwork(t.Context(), r); err != nil {
			t.Fatalf("%s: %v", r.Name, err)
		}
	}

	want := map[string]string{
		"a":    "10.0.1.0/24 4097",
		"mine": "10.0.2.0/23 4098",
		"b":    "10.0.4.0/24 4099",
		"c":    "10.0.5.0/24 4100",
		"vni":  "10.0.6.0/24 5000",
	}
	for name, w := range want {
		n := mustGetNetwork(t, s, name)
		p, gw, _ := n.Subnet()
		if got := p.String() + " " + n.DriverState.Options[cluster.OptionVNI]; got != w || gw != p.Addr().Next() {
			t.Errorf("%s has %s and gateway %s, want %s", name, got, gw, w)
		}
	}

	list, err := c.Networks(t.Context())
	if err != nil || len(list) != len(want)+1 { // plus the ingress network
		t.Fatalf("%d networks, %v", len(list), err)
	}

	// A removed network's subnet and VNI are not reused right away, because its containers may still be stopping.
	if err := c.RemoveNetwork(t.Context(), "a", false); err != nil {
		t.Fatal(err)
	}

	if _, err := c.CreateNetwork(t.Context(), overlayRequest("again")); err != nil {
		t.Fatal(err)
	}

	p, _, _ := mustGetNetwork(t, s, "again").Subnet()
	if p.String() != "10.0.7.0/24" || mustGetNetwork(t, s, "again").VNI() != 4101 {
		t.Errorf("%v %d", p, mustGetNetwork(t, s, "again").VNI())
	}
}

// Once a small pool is exhausted, freed subnets are reused.
func TestPoolsWrapAround(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	sw := s.Snapshot().Swarm().Clone().(*cluster.Swarm)
	sw.DefaultAddrPool = []netip.Prefix{netip.MustParsePrefix("10.9.0.0/23"), netip.MustParsePrefix("10.8.0.0/24")}
	sw.SubnetSize = 24
	_, err := s.Update(t.Context(), func(tx *store.Tx) error { tx.Write(store.PutSpec(sw)); return nil })
	if err != nil {
		t.Fatal(err)
	}

	create := func(name string) string {
		t.Helper()
		if _, err := c.CreateNetwork(t.Context(), overlayRequest(name)); err != nil {
			return err.Error()
		}

		p, _, _ := mustGetNetwork(t, s, name).Subnet()
		return p.String()
	}
	var got []string
	for _, name := range []string{"a", "b", "c", "d"} {
		got = append(got, create(name))
	}

	if want := []string{"10.9.1.0/24", "10.9.0.0/24", "10.8.0.0/24"}; !slices.Equal(got[:3], want) ||
		!strings.Contains(got[3], "could not find an available, non-overlapping IPv4 address pool") {
		t.Errorf("%q", got)
	}

	for _, name := range []string{"b", "a"} {
		if err := c.RemoveNetwork(t.Context(), name, false); err != nil {
			t.Fatal(err)
		}
	}

	if got := create("e"); got != "10.9.1.0/24" {
		t.Errorf("after the last of the pools: %s", got)
	}

	if got := create("f"); got != "10.9.0.0/24" {
		t.Errorf("then: %s", got)
	}
}

func TestSubnetAvoidsNodeAddresses(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	n := store.List[*cluster.Node](s.Snapshot())
	for node := range n {
		k := node.Clone().(*cluster.Node)
		k.Status.Addr = "10.0.1.77"
		_, err := s.Update(t.Context(), func(tx *store.Tx) error { tx.Write(store.PutState(k)); return nil })
		if err != nil {
			t.Fatal(err)
		}
	}

	if _, err := c.CreateNetwork(t.Context(), overlayRequest("a")); err != nil {
		t.Fatal(err)
	}

	if p, _, _ := mustGetNetwork(t, s, "a").Subnet(); p.String() != "10.0.2.0/24" {
		t.Errorf("subnet %s has the node's own address", p)
	}
}

// Destinations that the manager's host has routes to must stay reachable from containers.
func TestSubnetAvoidsHostRoutes(t *testing.T) {
	_, s := controltest.New(t, fakeRegistry{})
	c := control.New(nil)
	c.Activate(&control.Manager{
		NodeID:      "node1id",
		Store:       s,
		ReadBarrier: func(context.Context) error { return nil },
		HostPrefixes: func() ([]netip.Prefix, error) {
			return []netip.Prefix{netip.MustParsePrefix("10.0.1.0/24"), netip.MustParsePrefix("10.0.2.0/23"),
				netip.MustParsePrefix("fe80::/64")}, nil
		},
	})
	if _, err := c.CreateNetwork(t.Context(), overlayRequest("a")); err != nil {
		t.Fatal(err)
	}

	if p, _, _ := mustGetNetwork(t, s, "a").Subnet(); p.String() != "10.0.4.0/24" {
		t.Errorf("subnet %s", p)
	}

	fork, err := c.Fork(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := fork.CreateNetwork(t.Context(), overlayRequest("b")); err != nil {
		t.Fatal(err)
	}
	if n, err := fork.Network(t.Context(), "b", false); err != nil || n.IPAM.Config[0].Subnet.String() != "10.0.5.0/24" {
		t.Errorf("in a dry run: %+v, %v", n, err)
	}
}

func TestSubnetAvoidsGatewayRoutesWhileItCan(t *testing.T) {
	for route, want := range map[string]string{"10.0.0.0/16": "10.1.0.0/24", "10.0.0.0/8": "10.0.1.0/24"} {
		_, s := controltest.New(t, fakeRegistry{})
		c := control.New(nil)
		c.Activate(&control.Manager{
			NodeID:        "node1id",
			Store:         s,
			ReadBarrier:   func(context.Context) error { return nil },
			GatewayRoutes: func() ([]netip.Prefix, error) { return []netip.Prefix{netip.MustParsePrefix(route)}, nil },
		})
		if _, err := c.CreateNetwork(t.Context(), overlayRequest("a")); err != nil {
			t.Fatal(err)
		}

		if got, _, _ := mustGetNetwork(t, s, "a").Subnet(); got.String() != want {
			t.Errorf("with a route to %s: got the subnet %s, want %s", route, got, want)
		}
	}
}

func TestRefusedNetworks(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	if _, err := c.CreateNetwork(t.Context(), overlayRequest("a")); err != nil {
		t.Fatal(err)
	}

	sp := spec("web", 1)
	sp.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "a", Aliases: []string{"www"}}}
	web := mustCreate(t, c, sp)
	svc, _ := c.Service(t.Context(), "web", false)
	if svc.Spec.TaskTemplate.Networks[0].Target != mustGetNetwork(t, s, "a").ID {
		t.Errorf("the network's name was kept: %+v", svc.Spec.TaskTemplate.Networks)
	}

	id := mustGetNetwork(t, s, "a").ID
	create := func(r apinetwork.CreateRequest) error { _, err := c.CreateNetwork(t.Context(), r); return err }
	service := func(targets ...string) error {
		sp := spec("api", 1)
		for _, n := range targets {
			sp.TaskTemplate.Networks = append(sp.TaskTemplate.Networks, swarm.NetworkAttachmentConfig{Target: n})
		}

		_, err := c.CreateService(t.Context(), sp, control.UpdateOptions{})
		return err
	}
	before := s.Index()
	for name, tc := range map[string]struct {
		err  error
		is   func(error) bool
		text string
	}{
		"no name":    {create(overlayRequest("")), errdefs.IsInvalidArgument, "name is empty"},
		"bad name":   {create(overlayRequest("a b")), errdefs.IsInvalidArgument, `"a b"`},
		"taken name": {create(overlayRequest("a")), errdefs.IsAlreadyExists, "network with name a already exists"},
		"ingress": {create(overlayRequest("ingress")), errdefs.IsAlreadyExists,
			"network with name ingress already exists"},
		"driver": {create(apinetwork.CreateRequest{Name: "x", Driver: "macvlan"}),
			errdefs.IsNotImplemented, "without --scope swarm"},
		"unmasked subnet": {create(overlayRequest("x", withSubnet("10.1.0.1/24"))), errdefs.IsInvalidArgument,
			"invalid subnet 10.1.0.1/24: it should be 10.1.0.0/24"},
		"loopback": {create(overlayRequest("x", withSubnet("127.0.0.0/24"))), errdefs.IsInvalidArgument,
			"invalid subnet 127.0.0.0/24: it is not a network of hosts"},
		"multicast": {create(overlayRequest("x", withSubnet("224.0.0.0/24"))), errdefs.IsInvalidArgument,
			"invalid subnet 224.0.0.0/24: it is not a network of hosts"},
		"overlap": {create(overlayRequest("x", withSubnet("10.0.0.0/16"))), errdefs.IsPermissionDenied,
			"Pool overlaps with other one on this address space: 10.0.0.0/16 is part of network a"},
		"overlaps ingress": {create(overlayRequest("x", withSubnet("10.255.3.0/24"))),
			errdefs.IsPermissionDenied, "network ingress"},
		"several subnets of a mesh": {create(overlayRequest("x", withSubnet("fd00::/64"),
			func(r *apinetwork.CreateRequest) {
				r.Ingress = true
				r.IPAM.Config = append(r.IPAM.Config, apinetwork.IPAMConfig{Subnet: netip.MustParsePrefix("fd01::/64")})
			})), errdefs.IsNotImplemented, "a routing mesh with several subnets"},
		"MTU of IPv6": {create(overlayRequest("x", withSubnet("fd00::/64"),
			withOption("com.docker.network.driver.mtu", "1000"))), errdefs.IsInvalidArgument,
			"IPv6 needs at least 1280"},
		"overlaps itself": {create(overlayRequest("x", withSubnet("10.1.0.0/16"), func(r *apinetwork.CreateRequest) {
			r.IPAM.Config = append(r.IPAM.Config, apinetwork.IPAMConfig{Subnet: netip.MustParsePrefix("10.1.2.0/24")})
		})), errdefs.IsInvalidArgument, "invalid subnet 10.1.2.0/24: it overlaps with 10.1.0.0/16"},
		"gateway outside": {create(overlayRequest("x", withSubnet("10.1.0.0/24"), func(r *apinetwork.CreateRequest) {
			r.IPAM.Config[0].Gateway = netip.MustParseAddr("10.2.0.1")
		})),
			errdefs.IsInvalidArgument,
			"invalid gateway 10.2.0.1: parent subnet 10.1.0.0/24 doesn't contain this address"},
		"MTU": {create(overlayRequest("x", withOption("com.docker.network.driver.mtu", "12"))),
			errdefs.IsInvalidArgument, `"12"`},
		"identifier": {create(overlayRequest("x", withOption(cluster.OptionVNI, "16777216"))),
			errdefs.IsInvalidArgument, "16777216"},
		"taken identifier": {create(overlayRequest("x", withOption(cluster.OptionVNI, "4097"))),
			errdefs.IsInvalidArgument, "in use by network a"},
		"in use": {c.RemoveNetwork(t.Context(), "a", false), errdefs.IsFailedPrecondition,
			"network a is in use by service web"},
		"not there": {c.RemoveNetwork(t.Context(), "nope", false),
			errdefs.IsNotFound, "network nope not found"},
		"service on none": {service("nope"), errdefs.IsNotFound, "network nope not found"},
		"service on ingress": {service("ingress"), errdefs.IsInvalidArgument,
			"Service cannot be explicitly attached to the ingress network"},
		"service twice":      {service("a", id), errdefs.IsInvalidArgument, "network a is named twice"},
		"service host and a": {service("host", "a"), errdefs.IsInvalidArgument, "host's own network"},
	} {
		if tc.err == nil || !tc.is(tc.err) || !strings.Contains(tc.err.Error(), tc.text) {
			t.Errorf("%s: %v, want %q", name, tc.err, tc.text)
		}
	}

	if s.Index() != before {
		t.Errorf("a rejected request changed the store")
	}

	// The tasks of a removed service do not block the network's removal, even before the planners stop them. An
	// outdated task of an existing service blocks it until that task is told to stop.
	other := mustCreate(t, c, spec("other", 1))
	if err := c.RemoveService(t.Context(), "web"); err != nil {
		t.Fatal(err)
	}

	orphan := &cluster.Task{}
	orphan.ID = "orphan"
	orphan.ServiceID = web
	orphan.NodeID = "node1id"
	orphan.Status.State = swarm.TaskStateRunning
	orphan.DesiredState = swarm.TaskStateRunning
	orphan.NetworksAttachments = []swarm.NetworkAttachment{{
		Network:   swarm.Network{ID: id},
		Addresses: []netip.Prefix{netip.MustParsePrefix("10.0.1.4/24")},
	}}
	task := &cluster.Task{}
	task.ServiceID = other
	task.ID = "t"
	task.NodeID = "node1id"
	task.Status.State = swarm.TaskStateRunning
	task.DesiredState = swarm.TaskStateRunning
	task.NetworksAttachments = []swarm.NetworkAttachment{{
		Network:   swarm.Network{ID: id},
		Addresses: []netip.Prefix{netip.MustParsePrefix("10.0.1.5/24")},
	}}
	if _, err := s.Update(t.Context(), func(tx *store.Tx) error { tx.Write(store.Create(task)); tx.Write(store.Create(orphan)); return nil }); err != nil {
		t.Fatal(err)
	}

	if err := c.RemoveNetwork(t.Context(), "a", false); !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), "in use by task t") {
		t.Error(err)
	}

	have, _ := store.Get[*cluster.Task](s.Snapshot(), "t")
	done := have.Clone().(*cluster.Task)
	done.DesiredState = swarm.TaskStateRemove
	if _, err := s.Update(t.Context(), func(tx *store.Tx) error { tx.Write(store.PutSpec(done)); return nil }); err != nil {
		t.Fatal(err)
	}

	if err := c.RemoveNetwork(t.Context(), id, false); err != nil {
		t.Error(err)
	}

	if slices.ContainsFunc(slices.Collect(store.List[*cluster.Claim](s.Snapshot())), func(c *cluster.Claim) bool { return c.Owner == id }) {
		t.Error("a claim of the removed network is left")
	}
}

func TestReservedAddresses(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	aux := func(a string) func(*apinetwork.CreateRequest) {
		return func(r *apinetwork.CreateRequest) {
			r.IPAM = &apinetwork.IPAM{Config: []apinetwork.IPAMConfig{{
				Subnet:     netip.MustParsePrefix("10.6.0.0/24"),
				Gateway:    netip.MustParseAddr("10.6.0.1"),
				AuxAddress: map[string]netip.Addr{"printer": netip.MustParseAddr(a)},
			}}}
		}
	}
	for a, want := range map[string]string{
		"10.7.0.5": "invalid auxiliary address printer: parent subnet 10.6.0.0/24 doesn't contain this address",
		"10.6.0.1": "invalid auxiliary address printer: Address already in use",
	} {
		_, err := c.CreateNetwork(t.Context(), overlayRequest("a", aux(a)))
		if !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", a, err)
		}
	}

	id, err := c.CreateNetwork(t.Context(), overlayRequest("a", aux("10.6.0.5")))
	if err != nil {
		t.Fatal(err)
	}

	claim := cluster.ClaimAddr(id, netip.MustParseAddr("10.6.0.5"))
	if cl, ok := store.Get[*cluster.Claim](s.Snapshot(), claim); !ok || cl.Owner != id {
		t.Errorf("%+v", cl)
	}

	if i, err := c.Network(t.Context(), "a", false); err != nil || i.IPAM.Config[0].AuxAddress["printer"] != netip.MustParseAddr("10.6.0.5") {
		t.Errorf("%+v %v", i, err)
	}

	if err := c.RemoveNetwork(t.Context(), "a", false); err != nil {
		t.Fatal(err)
	}

	if _, ok := store.Get[*cluster.Claim](s.Snapshot(), claim); ok {
		t.Error("the address stays reserved")
	}
}

// TestIngress replaces the ingress network. There can be only one, and it cannot be removed while a service needs it.
func TestIngress(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	mesh := func(r *apinetwork.CreateRequest) { r.Ingress = true }
	first := mustGetNetwork(t, s, "ingress").ID
	_, err := c.CreateNetwork(t.Context(), overlayRequest("mine", mesh))
	if !errdefs.IsAlreadyExists(err) || err.Error() != "ingress network ("+first+") is already present" {
		t.Error(err)
	}

	web := &cluster.Service{}
	web.ID, web.Spec.Name = "webid", "web"
	web.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80, PublishedPort: 8080}}}
	if _, err := s.Update(t.Context(), func(tx *store.Tx) error { tx.Write(store.Create(web)); return nil }); err != nil {
		t.Fatal(err)
	}

	err = c.RemoveNetwork(t.Context(), "ingress", false)
	if !errdefs.IsFailedPrecondition(err) ||
		err.Error() != "ingress network cannot be removed because service web depends on it" {
		t.Error(err)
	}

	if _, err := s.Update(t.Context(), func(tx *store.Tx) error {
		w, _ := store.Get[*cluster.Service](tx.Snapshot, "webid")
		tx.Write(store.Delete(w))
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	if err := c.RemoveNetwork(t.Context(), "ingress", false); err != nil {
		t.Fatal(err)
	}

	_, err = c.CreateNetwork(t.Context(), overlayRequest("mine", mesh, withSubnet("198.18.0.0/16")))
	if !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), "198.18.0.1, the address of node node1") {
		t.Errorf("a mesh on the hosts' subnet: %v", err)
	}

	// Without an ingress network, no service can start publishing on the mesh. Other services are unaffected.
	const wantErr = "service needs ingress network, but no ingress network is present: create one with 'network create"
	_, err = c.CreateService(t.Context(), spec("web", 1, port(8080, 80)), control.UpdateOptions{})
	if !errdefs.IsFailedPrecondition(err) || !strings.HasPrefix(err.Error(), wantErr) {
		t.Errorf("a new service: %v", err)
	}

	id := mustCreate(t, c, spec("plain", 1))
	before := s.Index()
	update := func(sp swarm.ServiceSpec) error {
		svc, _ := store.Get[*cluster.Service](s.Snapshot(), id)
		_, err := c.UpdateService(t.Context(), id, svc.Version.Index, sp, control.UpdateOptions{})
		return err
	}
	if err := update(spec("plain", 1, port(8080, 80))); !errdefs.IsFailedPrecondition(err) || !strings.HasPrefix(err.Error(), wantErr) || s.Index() != before {
		t.Errorf("an update: %v", err)
	}

	if err := update(spec("plain", 2)); err != nil {
		t.Error(err)
	}

	_, err = c.CreateNetwork(t.Context(), overlayRequest("mine", mesh, withSubnet("10.11.0.0/16")))
	if err != nil || !mustGetNetwork(t, s, "mine").Spec.Ingress {
		t.Error(err)
	}
}

func TestVerboseNetwork(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	id, err := c.CreateNetwork(t.Context(), overlayRequest("a"))
	if err != nil {
		t.Fatal(err)
	}

	web := &cluster.Service{}
	web.ID, web.Spec.Name = "webid", "web"
	web.Spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: id}}
	web.Endpoint.VirtualIPs = []swarm.EndpointVirtualIP{{NetworkID: id, Addr: netip.MustParsePrefix("10.0.1.2/24")}}
	task := &cluster.Task{ServiceName: "web"}
	task.ID = "t1"
	task.ServiceID = "webid"
	task.NodeID = "node1id"
	task.Slot = 1
	task.DesiredState = swarm.TaskStateRunning
	task.Status.State = swarm.TaskStateRunning
	task.NetworksAttachments = []swarm.NetworkAttachment{{
		Network:   swarm.Network{ID: id},
		Addresses: []netip.Prefix{netip.MustParsePrefix("10.0.1.3/24")},
	}}
	if _, err := s.Update(t.Context(), func(tx *store.Tx) error { tx.Write(store.Create(web)); tx.Write(store.Create(task)); return nil }); err != nil {
		t.Fatal(err)
	}

	if i, err := c.Network(t.Context(), "a", false); err != nil || i.Services != nil || len(i.Peers) != 1 || i.Peers[0].Name != "node1-node1id" {
		t.Errorf("%+v %v", i, err)
	}

	i, err := c.Network(t.Context(), "a", true)
	if err != nil {
		t.Fatal(err)
	}

	w := i.Services["web"]
	if w.VIP != netip.MustParseAddr("10.0.1.2") || len(w.Tasks) != 1 || w.Tasks[0].Name != "web.1.t1" ||
		w.Tasks[0].EndpointIP != netip.MustParseAddr("10.0.1.3") {
		t.Errorf("%+v", i.Services)
	}
}

// TestNetworkFamilies checks which IPv4 and IPv6 subnets each kind of request yields.
func TestNetworkFamilies(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	yes, no := true, false
	subnets := func(six *bool, list ...string) string {
		t.Helper()
		name := fmt.Sprintf("n%d", s.Index())
		r := overlayRequest(name)
		r.EnableIPv6 = six
		r.IPAM = &apinetwork.IPAM{}
		for _, p := range list {
			r.IPAM.Config = append(r.IPAM.Config, apinetwork.IPAMConfig{Subnet: netip.MustParsePrefix(p)})
		}

		if _, err := c.CreateNetwork(t.Context(), r); err != nil {
			t.Fatal(err)
		}

		n, err := c.Network(t.Context(), name, false)
		if err != nil {
			t.Fatal(err)
		}

		out := fmt.Sprint(n.EnableIPv6)
		for _, c := range n.IPAM.Config {
			if c.Gateway != c.Subnet.Addr().Next() {
				t.Errorf("gateway: %+v", c)
			}

			out += " " + c.Subnet.String()
		}

		return out
	}
	if got := subnets(nil, "10.50.0.0/24", "10.51.0.0/24"); got != "false 10.50.0.0/24 10.51.0.0/24" {
		t.Errorf("several subnets: %s", got)
	}

	if got := subnets(&yes, "fd50::/64", "10.52.0.0/24"); got != "true fd50::/64 10.52.0.0/24" {
		t.Errorf("one of each: %s", got)
	}

	got := subnets(nil, "fd51::/64")
	if !strings.HasPrefix(got, "true 10.0.") || !strings.HasSuffix(got, " fd51::/64") {
		t.Errorf("a subnet of IPv6 only: %s", got)
	}

	if got := subnets(&no, "fd52::/64", "10.53.0.0/24"); got != "false 10.53.0.0/24" {
		t.Errorf("IPv6 that is off: %s", got)
	}

	one, two := subnets(&yes), subnets(&yes)
	if !strings.HasPrefix(one, "true 10.0.") || !strings.Contains(one, " fd") || one == two ||
		one[strings.Index(one, " fd"):] == two[strings.Index(two, " fd"):] {
		t.Errorf("of the pools: %s, then %s", one, two)
	}
}

func TestAnyValueEncrypts(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	for _, value := range []string{"", "yes", "on", "true", "false", "0"} {
		_, err := c.CreateNetwork(t.Context(), overlayRequest("n"+value, withOption("encrypted", value)))
		if err != nil {
			t.Fatal(err)
		}

		if !mustGetNetwork(t, s, "n"+value).Encrypted() {
			t.Errorf("%q does not encrypt", value)
		}
	}

	var stored cluster.Network
	stored.DriverState.Options = map[string]string{"encrypted": "false"}
	if stored.Encrypted() {
		t.Error("a network that an older version stored as unencrypted is now encrypted")
	}
}

func TestIPAMOptionsAreKept(t *testing.T) {
	c, _ := controltest.New(t, fakeRegistry{})
	r := overlayRequest("a")
	r.IPAM = &apinetwork.IPAM{Options: map[string]string{"foo": "bar"}}
	id, err := c.CreateNetwork(t.Context(), r)
	if err != nil {
		t.Fatal(err)
	}

	if n, err := c.Network(t.Context(), id, false); err != nil || n.IPAM.Options["foo"] != "bar" {
		t.Errorf("%+v, %v", n, err)
	}
}
