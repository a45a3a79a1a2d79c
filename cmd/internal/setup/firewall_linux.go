package setup

import (
	"context"
	"fmt"
	"net/netip"

	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/monitor/doctor"
)

// ForecastFirewall returns the ports that this version will close or open, and changes nothing. mesh holds those of
// the routing mesh. If it is nil, the machine's daemon is asked for them.
func (m *Machine) ForecastFirewall(ctx context.Context, mesh []doctor.PublishedPort) ([]doctor.Finding, error) {
	cfg, err := m.readConfig()
	if err != nil || cfg.Firewall == nil || *cfg.Firewall == "" {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, daemonTimeout)
	defer cancel()

	api, err := client.New(client.WithDialContext(m.DialDaemon))
	if err != nil {
		return nil, err
	}
	defer api.Close()

	containers, err := api.ContainerList(ctx, client.ContainerListOptions{})
	if err != nil {
		return nil, fmt.Errorf("listing the published ports: %w", err)
	}

	if mesh == nil {
		mesh, err = ListMeshPorts(ctx, api)
	}
	if err != nil { // a worker does not tell
		mesh = []doctor.PublishedPort{{Proto: "tcp"}, {Proto: "udp"}}
	}

	facts := doctor.Facts{Published: append(doctor.ListContainerPorts(containers.Items), mesh...)}
	if info, err := m.daemonInfo(ctx); err == nil {
		facts.TunnelAddr, _ = netip.ParseAddr(info.Swarm.NodeAddr) // there is none outside a swarm
	}

	return doctor.ThisHost().ForecastFirewall(ctx, &facts), nil
}
