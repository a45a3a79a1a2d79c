package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/lib/text"
)

const (
	// MaxSockets limits each list in [Sockets].
	MaxSockets = 32
	// maxPortsShown is how many listening ports a message names.
	maxPortsShown = 4
)

// Sockets is what a task's container listens on.
type Sockets struct {
	// Listening holds the local addresses of its listening TCP sockets, sorted.
	Listening []netip.AddrPort `json:",omitempty"`
	// Forwarded holds the ports that accepted a connection although Listening has no reachable socket for them. The
	// container may have firewall rules or a kernel of its own.
	Forwarded []uint16 `json:",omitempty"`
	// Only is set if the container has too many sockets to record, or changes them too often. Nothing is then known
	// about other ports than these.
	Only []uint16 `json:",omitempty"`
	// IPv6Only holds the ports whose socket on :: has refused a connection over IPv4.
	IPv6Only []uint16 `json:",omitempty"`
}

// Readiness tells a node which ports of a task matter, and how long the task may take to start. Managers derive it
// from the service's present spec, because a changed label or port restarts no task.
type Readiness struct {
	Routed []RoutedPort `json:",omitempty"`
	// Published holds the targets of the published TCP ports.
	Published []uint16 `json:",omitempty"`
	// AwaitsPorts keeps the task starting until it serves Routed, and those of Published that are in
	// [Task.AwaitedPorts].
	AwaitsPorts bool `json:",omitempty"`
	// Timeout is the value of [LabelReadyTimeout], or 0 without that label.
	Timeout time.Duration `json:",omitempty"`

	// Requests must be answered before the task counts as running, or passes its recheck.
	Requests []RouteRequest `json:",omitempty"`
	Baseline *Baseline      `json:",omitempty"`

	// ReportsSockets asks for the task's listeners although it has no routed or published port.
	ReportsSockets bool `json:",omitempty"`
	// ReportsSettling asks for [Startup.IsSettling].
	ReportsSettling bool `json:",omitempty"`
	// ReportsWrites asks for [Task.Writes] when the task ends, and ScansNow also while it runs.
	ReportsWrites bool `json:",omitempty"`
	ScansNow      bool `json:",omitempty"`

	// OutdatedFiles is the entry of the task's service in [Outcome.OutdatedFiles].
	OutdatedFiles []string `json:",omitempty"`
}

// RoutedPort is a container port to which the edge sends requests.
type RoutedPort struct {
	Port uint16
	// Label is the label that names the port. If IsImplied, it is the label that could name one.
	Label     string
	IsImplied bool `json:",omitempty"`
	// PrefersExposed makes Port a fallback for tasks without a [Task.ExposedPort].
	PrefersExposed bool `json:",omitempty"`
}

// PortOf returns the port at which the edge connects to the task.
func (p RoutedPort) PortOf(t *Task) uint16 {
	if p.PrefersExposed && t.ExposedPort != 0 {
		return t.ExposedPort
	}
	return p.Port
}

// DefaultRoutedPort returns the port of a route that names none: the target of the service's only published TCP port,
// or else 80.
func DefaultRoutedPort(spec *swarm.ServiceSpec) uint16 {
	if e := spec.EndpointSpec; e != nil && len(e.Ports) == 1 && protocolOf(e.Ports[0]) == "tcp" {
		return uint16(e.Ports[0].TargetPort)
	}
	return 80
}

// RoutedPorts returns the ports to which the service's own routes lead. Invalid labels define no route.
func RoutedPorts(spec *swarm.ServiceSpec) []RoutedPort {
	defs, err := labels.Parse(spec.Labels)
	if err != nil {
		return nil
	}

	var ports []RoutedPort
	for _, router := range slices.Sorted(maps.Keys(defs.Routers)) {
		name := defs.Routers[router].Service
		balancer := defs.Services[name]
		if balancer == nil && name != "" {
			continue // the router only redirects, or leads to another service
		}

		p := RoutedPort{Label: "traefik.http.services." + cmp.Or(name, router) + ".loadbalancer.server.port"}
		if strings.Contains(name, ".") { // names in Traefik's labels have no dot
			p.Label = labels.HTTP
		}
		if balancer != nil {
			p.Port = balancer.LoadBalancer.Server.Port
		}
		if p.Port == 0 {
			p.Port = DefaultRoutedPort(spec)
			p.IsImplied = true
			p.PrefersExposed = !publishesOnMesh(spec)
		}

		if !slices.Contains(ports, p) {
			ports = append(ports, p)
		}
	}

	return ports
}

// PublishedTargets returns the container ports behind the service's published TCP ports, sorted.
func PublishedTargets(spec *swarm.ServiceSpec) []uint16 {
	if spec.EndpointSpec == nil {
		return nil
	}

	var targets []uint16
	for _, p := range spec.EndpointSpec.Ports {
		if protocolOf(p) == "tcp" {
			targets = append(targets, uint16(p.TargetPort))
		}
	}

	slices.Sort(targets)
	return slices.Compact(targets)
}

// TargetsToKeepServing returns the targets of the published TCP ports of the spec after that had a listener under the
// spec before, as the sockets of the task old show. A port is recognized by its published number or by its target, so
// an update may change either.
func TargetsToKeepServing(before, after *swarm.ServiceSpec, old *Task) []uint16 {
	if before.EndpointSpec == nil || after.EndpointSpec == nil {
		return nil
	}

	var targets []uint16
	for _, was := range before.EndpointSpec.Ports {
		if protocolOf(was) != "tcp" || !old.Serves(uint16(was.TargetPort)) {
			continue
		}

		for _, p := range after.EndpointSpec.Ports {
			hasSameNumber := p.PublishedPort != 0 && p.PublishedPort == was.PublishedPort
			isSamePort := hasSameNumber || p.TargetPort == was.TargetPort
			if isSamePort && protocolOf(p) == "tcp" {
				targets = append(targets, uint16(p.TargetPort))
			}
		}
	}

	slices.Sort(targets)
	return slices.Compact(targets)
}

// CheckPorts returns a finding for the first of the routed ports and published targets that the task is known not to
// serve, or nil.
func (t *Task) CheckPorts(routed []RoutedPort, published []uint16) *Finding {
	for _, p := range routed {
		port := p.PortOf(t)
		if !t.refuses(port) {
			continue
		}
		if p.IsImplied {
			return t.explainPort(port, fmt.Sprintf("%s names no port, so the route uses %d", p.Label, port))
		}

		return t.explainPort(port, fmt.Sprintf("%s names port %d", p.Label, port))
	}

	for _, port := range published {
		if t.refuses(port) {
			return t.explainPort(port, fmt.Sprintf("publishes container port %d", port))
		}
	}

	return nil
}

// CheckFormerPorts returns a finding if the task serves none of its [Task.ExpectedPorts], and its node has waited for
// them. It is for a service without routes and published ports.
func (t *Task) CheckFormerPorts() *Finding {
	if !t.Startup.HasMissedPorts || len(t.ExpectedPorts()) == 0 || slices.ContainsFunc(t.ExpectedPorts(), t.Serves) {
		return nil
	}
	return t.ExplainFormerPort(t.ExpectedPorts()[0])
}

// ExplainFormerPort returns the finding for a port on which the task before this one listened, or nil unless this task
// is known to refuse it.
func (t *Task) ExplainFormerPort(port uint16) *Finding {
	if !t.refuses(port) {
		return nil
	}
	return t.explainPort(port, fmt.Sprintf("used port %d before", port))
}

// Serves reports whether the task is known to accept connections to a TCP port from outside its container.
func (t *Task) Serves(port uint16) bool {
	if t.Sockets == nil {
		return false
	}

	accepts := func(socket netip.AddrPort) bool { return socket.Port() == port && t.isReachable(socket) }
	return slices.Contains(t.Sockets.Forwarded, port) || slices.ContainsFunc(t.Sockets.Listening, accepts)
}

// refuses reports whether the task is known not to serve a port.
func (t *Task) refuses(port uint16) bool {
	if t.Sockets == nil {
		return false
	}

	isKnown := len(t.Sockets.Only) == 0 || slices.Contains(t.Sockets.Only, port)
	return isKnown && !t.Serves(port)
}

// isReachable reports whether the connections of the edge and of published ports arrive at a listening socket.
func (t *Task) isReachable(socket netip.AddrPort) bool {
	addr := socket.Addr()
	if addr.IsUnspecified() {
		return addr.Is4() || !slices.Contains(t.Sockets.IPv6Only, socket.Port())
	}
	if addr.IsLoopback() {
		return false
	}

	// A host-mode port arrives at an address that only the node knows.
	isItsTarget := func(p swarm.PortConfig) bool { return p.TargetPort == uint32(socket.Port()) }
	mesh := t.MeshAddr()
	return addr == mesh || !mesh.IsValid() || slices.ContainsFunc(t.HostPorts, isItsTarget)
}

// explainPort returns the finding for a port that the task refuses. expectation says why it should serve that port.
func (t *Task) explainPort(port uint16, expectation string) *Finding {
	var reachable, unreachable []string
	for _, socket := range t.Sockets.Listening {
		number := strconv.Itoa(int(socket.Port()))
		switch {
		case socket.Port() == port:
			return explainBindAddress(socket)
		case !t.isReachable(socket):
			unreachable = append(unreachable, socket.String())
		case !slices.Contains(reachable, number):
			reachable = append(reachable, number)
		}
	}

	switch {
	case len(reachable) > 0:
		ports := text.ListSome(reachable, maxPortsShown)
		return &Finding{Kind: FindingWrongPort, Message: expectation + ", but the program listens on " + ports}
	case len(unreachable) > 0:
		return &Finding{Kind: FindingWrongPort, Message: fmt.Sprintf(
			"%s, but the program listens only on %s: bind to 0.0.0.0:%d",
			expectation, text.ListSome(unreachable, maxPortsShown), port)}
	}

	return &Finding{Kind: FindingNotListening, Message: expectation + ", but nothing listens on it"}
}

// explainBindAddress returns the finding for a socket with the right port and an unreachable address.
func explainBindAddress(socket netip.AddrPort) *Finding {
	if socket.Addr().IsUnspecified() {
		message := fmt.Sprintf("listens on %s, which takes only IPv6 connections: bind to 0.0.0.0 too", socket)
		return &Finding{Kind: FindingLoopback, Message: message}
	}

	scope := "that network"
	if socket.Addr().IsLoopback() {
		scope = "the container"
	}

	message := fmt.Sprintf("listens on %s, which is unreachable from outside %s: bind to 0.0.0.0", socket, scope)
	return &Finding{Kind: FindingLoopback, Message: message}
}

// MeshAddr returns the task's address on the routing mesh, or the zero address. The mesh is the one attached network
// that the task's spec does not name.
func (t *Task) MeshAddr() netip.Addr {
	targets := SwarmNetworkIDs(&t.Spec)
	for _, a := range t.NetworksAttachments {
		if len(a.Addresses) > 0 && !slices.Contains(targets, a.Network.ID) {
			return a.Addresses[0].Addr()
		}
	}
	return netip.Addr{}
}
