package networktest

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	apinetwork "github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/engine"
)

// testNetworks checks containers on user-defined networks.
func testNetworks(t *testing.T, n Network) {
	create := func(name, subnet string, internal bool) string {
		t.Helper()
		i, err := n.CreateNetwork(t.Context(), apinetwork.CreateRequest{
			Name:     name,
			Internal: internal,
			IPAM:     &apinetwork.IPAM{Config: []apinetwork.IPAMConfig{{Subnet: netip.MustParsePrefix(subnet)}}},
		})
		if err != nil {
			t.Fatal(err)
		}

		return i.ID
	}
	attachTo := func(id string, want ...engine.EndpointRequest) (engine.Sandbox, error) {
		return n.Attach(t.Context(), id, engine.Attachment{Name: "name-" + id, Networks: want})
	}
	must := func(s engine.Sandbox, err error) engine.Sandbox {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}

		return s
	}
	wantErr := func(what, message string, is func(error) bool, err error) {
		t.Helper()
		if !is(err) || !strings.Contains(err.Error(), message) {
			t.Errorf("%s: %v; want %q", what, err, message)
		}
	}

	front, back := create("front", "10.91.0.0/24", false), create("back", "10.92.0.0/24", true)
	addr := netip.MustParseAddr
	one := must(attachTo("a",
		engine.EndpointRequest{Network: "front", Addr: addr("10.91.0.77"), MAC: "02:00:00:00:00:01"}))
	if e := one.EndpointOn(front); e == nil || e.Addr != addr("10.91.0.77") || e.MAC != "02:00:00:00:00:01" ||
		e.Gateway != addr("10.91.0.1") || e.Interface != "eth0" {
		t.Errorf("on one network: %+v", one)
	}

	both := must(attachTo("a", engine.EndpointRequest{Network: back}, engine.EndpointRequest{Network: front[:12]}))
	if e := both.EndpointOn("back"); e == nil || e.Interface != "eth1" || e.Gateway.IsValid() || !e.Internal ||
		both.EndpointOn("front").ID != one.EndpointOn("front").ID || both.Gateway().Network != "front" {
		t.Errorf("on two networks: %+v", both)
	}

	none := must(attachTo("b", []engine.EndpointRequest{}...))
	if none.NetNS == "" {
		t.Errorf("no namespace for a container without networks: %+v", none)
	}

	_, err := attachTo("c", engine.EndpointRequest{Network: "front"}, engine.EndpointRequest{Network: "nowhere"})
	wantErr("a network that is not there", "network nowhere not found", errdefs.IsNotFound, err)
	_, err = attachTo("c", engine.EndpointRequest{Network: "front", Addr: addr("10.91.0.77")})
	wantErr("a taken address", "Address already in use", errdefs.IsPermissionDenied, err)
	_, err = attachTo("c", engine.EndpointRequest{Network: "front", Addr: addr("10.93.0.1")})
	wantErr("an address elsewhere", "no configured subnet contains IP address 10.93.0.1",
		errdefs.IsInvalidArgument, err)
	_, err = attachTo("a",
		engine.EndpointRequest{Network: "front"},
		engine.EndpointRequest{Network: "back"},
		engine.EndpointRequest{Network: "front"})
	wantErr("twice", "already exists in network front", errdefs.IsPermissionDenied, err)
	if i, err := n.FindNetwork("front"); err != nil || len(i.Containers) != 1 || i.Containers["a"].Name != "name-a" ||
		i.Containers["a"].IPv4Address != netip.MustParsePrefix("10.91.0.77/24") {
		t.Errorf("network after the failed attaches: %+v, %v", i, err)
	}

	_, err = n.RemoveNetwork(t.Context(), "front")
	wantErr("removal while used",
		`error while removing network: network front has active endpoints (name:"name-a" id:"`,
		errdefs.IsPermissionDenied, err)
	left := must(attachTo("a", engine.EndpointRequest{Network: "back"}))
	if e := left.EndpointOn("back"); len(left.Endpoints) != 1 || e.Interface != "eth1" ||
		e.ID != both.EndpointOn("back").ID || left.Gateway() != nil {
		t.Errorf("after it left a network: %+v", left)
	}

	if i, err := n.RemoveNetwork(t.Context(), front[:5]); err != nil || i.Name != "front" || i.ID != front {
		t.Errorf("removal: %+v, %v", i, err)
	}

	_, err = n.RemoveNetwork(t.Context(), "front")
	wantErr("removal again", "network front not found", errdefs.IsNotFound, err)

	err = errors.Join(n.Detach(t.Context(), "a"), n.Detach(t.Context(), "b"), n.Detach(t.Context(), "c"))
	if err != nil {
		t.Error(err)
	}

	if _, err := n.RemoveNetwork(t.Context(), back); err != nil {
		t.Error(err)
	}

	var names []string
	for _, i := range n.LocalNetworks() {
		names = append(names, i.Name)
	}

	if !slices.Equal(names, []string{"bridge", "host", "none"}) {
		t.Errorf("left: %v", names)
	}
}
