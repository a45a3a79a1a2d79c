package node

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/node/rpc"
)

// Ports implements [httpapi.Maintenance].
func (n *localNode) Ports(ctx context.Context) (*shoalapi.Ports, error) {
	_, err := n.control.Networks(ctx) // waits for the latest records, or explains why there are none
	m := n.manager()
	if err != nil || m == nil {
		return nil, cmp.Or(err, errdefs.ErrUnavailable.WithMessage(control.NotManager))
	}

	return m.Ports(ctx), nil
}

func (n *localNode) handlePortReport(w http.ResponseWriter, r *http.Request) {
	containers, err := n.listPlainContainerPorts(r.Context())
	if err != nil {
		rpc.Respond(w, nil, err)
		return
	}

	dropped, err := n.kernel.DroppedPackets()
	rpc.Respond(w, rpc.PortReport{Own: append(containers, n.listDaemonPorts()...), Dropped: dropped}, err)
}

func (n *localNode) listPlainContainerPorts(ctx context.Context) (ports []rpc.OwnPort, err error) {
	containers, err := n.engine.List(ctx, engine.ListOptions{})
	for _, c := range containers {
		for _, p := range c.Ports {
			if p.PublicPort != 0 && c.Labels["com.docker.swarm.task.id"] == "" {
				name := strings.TrimPrefix(c.Names[0], "/")
				ports = append(ports, newOwnPort("container "+name, p.Type, p.IP, p.PublicPort))
			}
		}
	}
	return ports, err
}

// listDaemonPorts returns the ports between the nodes, and those that daemon.json opens.
func (n *localNode) listDaemonPorts() (ports []rpc.OwnPort) {
	addListener := func(owner, address string) {
		host, port, _ := net.SplitHostPort(address)
		if number, err := strconv.ParseUint(port, 10, 16); err == nil {
			at, _ := netip.ParseAddr(strings.Replace(host, "localhost", "127.0.0.1", 1))
			ports = append(ports, newOwnPort(owner, "tcp", at, uint16(number)))
		}
	}

	addListener("metrics", n.cfg.MetricsAddr)
	for _, host := range n.cfg.Hosts {
		addListener("Engine API", strings.TrimPrefix(host, "tcp://"))
	}

	m := n.member.Load()
	if m == nil || m.agent.Load() == nil {
		return ports
	}
	if n.manager() != nil {
		addListener("managers", m.state.ListenAddr)
	}

	var all netip.Addr
	if desired, _ := m.agent.Load().DesiredNetwork(); desired.NeedsWireGuard() {
		ports = append(ports, newOwnPort("encrypted tunnels", "udp", all, uint16(n.cfg.EncryptedPort)))
	}
	return append(ports,
		newOwnPort("tunnels", "udp", all, m.state.DataPathPort),
		newOwnPort("volumes and images", "tcp", all, uint16(n.cfg.EncryptedPort)))
}

func newOwnPort(owner, protocol string, at netip.Addr, number uint16) rpc.OwnPort {
	p := rpc.OwnPort{Port: cluster.HostPort{Protocol: protocol, Port: uint32(number)}, Owner: owner}
	if at.IsValid() && !at.IsUnspecified() {
		p.At = at.String()
	}
	return p
}
