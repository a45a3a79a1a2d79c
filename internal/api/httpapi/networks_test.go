package httpapi_test

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/api/httpapi/apitest"
)

// TestNetworks calls every network route with Docker's client.
func TestNetworks(t *testing.T) {
	e := newSpy()
	runContainer(t, e, "sleep", container.Config{})
	c, ctx := newClient(t, engineHandler(e))
	created, err := c.NetworkCreate(ctx, "mine", client.NetworkCreateOptions{
		Driver:   "bridge",
		Internal: true,
		Labels:   map[string]string{"a": "b"},
		IPAM: &network.IPAM{Config: []network.IPAMConfig{{
			Subnet:  netip.MustParsePrefix("10.1.0.0/16"),
			IPRange: netip.MustParsePrefix("10.1.2.0/24"),
		}}},
	})
	if err != nil || len(created.ID) != 64 {
		t.Fatal(created, err)
	}

	i, err := c.NetworkInspect(ctx, "mine", client.NetworkInspectOptions{})
	n := i.Network
	if err != nil || n.ID != created.ID || !n.Internal || n.Labels["a"] != "b" ||
		n.IPAM.Config[0].Gateway != netip.MustParseAddr("10.1.0.1") ||
		n.Status.IPAM.Subnets[netip.MustParsePrefix("10.1.0.0/16")].DynamicIPsAvailable != 256 {
		t.Errorf("%+v, %v", i, err)
	}

	list, err := c.NetworkList(ctx, client.NetworkListOptions{
		Filters: client.Filters{}.Add("label", "a=b").Add("type", "custom").Add("dangling", "true"),
	})
	if err != nil || len(list.Items) != 1 || list.Items[0].Name != "mine" {
		t.Errorf("%+v, %v", list, err)
	}

	settings := &network.EndpointSettings{
		Aliases:    []string{"web"},
		IPAMConfig: &network.EndpointIPAMConfig{IPv4Address: netip.MustParseAddr("10.1.2.9")},
	}
	if _, err := c.NetworkConnect(ctx, "mine", client.NetworkConnectOptions{Container: "box", EndpointConfig: settings}); err != nil {
		t.Error(err)
	}

	if e.connected == nil || !slices.Equal(e.connected.Aliases, settings.Aliases) ||
		e.connected.IPAMConfig.IPv4Address != settings.IPAMConfig.IPv4Address {
		t.Errorf("settings %+v", e.connected)
	}

	if _, err := c.NetworkDisconnect(ctx, "mine", client.NetworkDisconnectOptions{Container: "box", Force: true}); err != nil {
		t.Error(err)
	}

	if want := "mine box true"; e.disconnected != want {
		t.Errorf("disconnected %q, want %q", e.disconnected, want)
	}

	if _, err := c.NetworkRemove(ctx, "mine", client.NetworkRemoveOptions{}); err != nil {
		t.Error(err)
	}

	if _, err := c.NetworkCreate(ctx, "other", client.NetworkCreateOptions{}); err != nil {
		t.Error(err)
	}

	pruned, err := c.NetworkPrune(ctx, client.NetworkPruneOptions{})
	if d := cmp.Diff([]string{"other"}, pruned.Report.NetworksDeleted); err != nil || d != "" {
		t.Errorf("%v: %s", err, d)
	}
}

func TestAContainerAndNoNetwork(t *testing.T) {
	e := apitest.NewEngine()
	runContainer(t, e, "sleep", container.Config{})
	for _, path := range []string{"/networks/nothing/connect", "/networks/nothing/disconnect"} {
		w := request(t, engineHandler(e), "POST", path, jsonType, `{"Container":"box"}`)
		if want := "network nothing not found"; w.Code != 404 || errorMessage(t, w) != want {
			t.Errorf("%s: %d %s, want 404 %s", path, w.Code, w.Body, want)
		}
	}
}
