package machines

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/internal/lib/dockersocket"
	"shoal.dev/shoal/internal/lib/text"
)

// managerPortBesideDocker replaces defaultPort, which Docker's managers have. Workers take it too, for a promotion.
const managerPortBesideDocker = 2378

// joinsBesideDocker reports whether `up` adds the machine to a swarm while it is in one of Docker's.
func (m *machine) joinsBesideDocker() bool { return m.facts.Docker != nil && m.isBare() }

// followDocker gives the machine a free port, and the role and address that it has in Docker's swarm. What the
// arguments say goes first. It reports whether the port has changed.
func (m *machine) followDocker() (hasNewPort bool) {
	docker := m.facts.Docker
	if docker == nil {
		return false
	}

	if !m.isBare() { // a repeated command must find the same founder, but changes no role
		if m.membership.ControlAvailable == (docker.Role == swarm.NodeRoleManager) {
			m.role = cmp.Or(m.role, docker.Role)
		}

		return false
	}

	m.role, m.addr = cmp.Or(m.role, docker.Role), cmp.Or(m.addr, docker.Addr)
	if m.hasGivenPort || m.port == managerPortBesideDocker {
		return false
	}

	m.port = managerPortBesideDocker
	return true
}

// settings returns the keys of daemon.json that the machine needs. Docker's firewall drops what others forward.
func (m *machine) settings() map[string]any {
	if m.asDocker { // never beside Docker
		return map[string]any{dockersocket.Key: true}
	}
	if !m.joinsBesideDocker() {
		return nil
	}

	return map[string]any{"encrypted-port": setup.PortBesideDocker, "firewall": "manage"}
}

// tunnelPort returns the UDP port of Docker's tunnels, which is known to be open, or else 0 for the default.
func (m *machine) tunnelPort() uint32 {
	if m.facts.Docker == nil {
		return 0
	}

	return m.facts.Docker.TunnelPort
}

// announceDocker tells what differs on the machines that are in Docker's swarm.
func (u *upRun) announceDocker() {
	var ports []string
	for _, m := range u.machines {
		if m.joinsBesideDocker() {
			copies := m.facts.EncryptedPort
			ports = append(ports, fmt.Sprint(m.port, "/tcp"), fmt.Sprint(copies, "/tcp"), fmt.Sprint(copies, "/udp"))
		}
	}

	if len(ports) == 0 {
		return
	}

	slices.Sort(ports)
	fmt.Fprintf(u.cli.Out(), "Docker's swarm runs here. Its machines keep their roles and addresses, and let\n"+
		"Shoal's containers through Docker's firewall (\"firewall\": \"manage\").\n"+
		"Open %s between the machines.\n", text.List(slices.Compact(ports)))
}
