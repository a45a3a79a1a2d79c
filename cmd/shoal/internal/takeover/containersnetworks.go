package takeover

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
)

const (
	driverBridge  = "bridge"
	driverOverlay = "overlay"
	// gatewayBridge publishes the ports of Docker's containers on overlay networks.
	gatewayBridge     = "docker_gwbridge"
	optionHostBinding = "com.docker.network.bridge.host_binding_ipv4"
	// Each side has its own interfaces and VXLAN IDs.
	optionBridgeName = "com.docker.network.bridge.name"
	optionVXLANIDs   = "com.docker.network.driver.overlay.vxlanid_list"
)

// defineNetwork returns the request for a network like one of Docker's. A bridge gets a new subnet, since Docker's
// keeps its route.
func defineNetwork(n network.Summary) client.NetworkCreateOptions {
	options := client.NetworkCreateOptions{
		Driver:     n.Driver,
		EnableIPv6: &n.EnableIPv6,
		Internal:   n.Internal,
		Attachable: n.Attachable,
		Options:    maps.Clone(n.Options),
		Labels:     n.Labels,
	}
	if n.Driver == driverOverlay {
		options.IPAM = &network.IPAM{Config: n.IPAM.Config}
	}

	delete(options.Options, optionBridgeName)
	delete(options.Options, optionVXLANIDs)
	return options
}

// networkAPI returns the API of a side at which a member's network is created.
func (c *containers) networkAPI(m *member, driver string, side fleet.Side) (client.APIClient, error) {
	if driver == driverOverlay && (side == fleet.Shoal || c.fleet.DockerManager != nil) {
		return c.fleet.API(side), nil
	}

	n, err := c.fleet.Node(m.Node)
	if err != nil {
		return nil, err
	}

	return n.API(side), nil
}

// findNetwork returns the network of a side that has the name of one of a member's, or nil.
func (c *containers) findNetwork(
	ctx context.Context,
	m *member,
	name string,
	side fleet.Side,
) (*network.Summary, error) {
	api, err := c.networkAPI(m, readSavedContainer(m).Networks[name].Driver, side)
	if err != nil {
		return nil, err
	}

	list, err := api.NetworkList(ctx, client.NetworkListOptions{Filters: client.Filters{}.Add("name", name)})
	if i := slices.IndexFunc(list.Items, func(n network.Summary) bool { return n.Name == name }); i >= 0 {
		return &list.Items[i], nil
	}

	return nil, err
}

// createNetworks creates those of a member's networks that a side lacks.
func (c *containers) createNetworks(ctx context.Context, m *member, side fleet.Side) error {
	c.creating.Lock() // an old Docker lets two networks have one name
	defer c.creating.Unlock()

	for name, options := range readSavedContainer(m).Networks {
		found, err := c.findNetwork(ctx, m, name, side)
		if err != nil {
			return err
		}
		if found != nil {
			continue
		}

		api, err := c.networkAPI(m, options.Driver, side)
		if err == nil {
			_, err = api.NetworkCreate(ctx, name, options)
		}
		if err != nil {
			return fmt.Errorf("creating the network %s in %s: %w", name, side, err)
		}
	}

	return nil
}

// reconnect joins a stopped container of Docker's to the networks that were created anew after a prune. It knows them
// by their old IDs.
func (c *containers) reconnect(ctx context.Context, l located) error {
	if l.container == nil || l.container.State.Running {
		return nil
	}

	for name := range l.saved.Networks {
		found, err := c.findNetwork(ctx, l.member, name, fleet.Docker)
		if err != nil {
			return err
		}

		e := l.container.NetworkSettings.Networks[name]
		if found == nil || e != nil && (e.NetworkID == found.ID || e.NetworkID == "") {
			continue
		}

		if e != nil {
			disconnect := client.NetworkDisconnectOptions{Container: l.container.ID, Force: true}
			if _, err := l.api.NetworkDisconnect(ctx, name, disconnect); err != nil && !errdefs.IsNotFound(err) {
				return err
			}
		}

		connect := client.NetworkConnectOptions{Container: l.container.ID, EndpointConfig: l.saved.Endpoints[name]}
		if _, err := l.api.NetworkConnect(ctx, name, connect); err != nil {
			return err
		}
	}

	return nil
}
