package takeover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/lib/text"
)

// shownPorts limits the ports in a remark.
const shownPorts = 20

// errExposed ends a start at once.
var errExposed = errors.New("is open in Shoal, and was closed in Docker")

// port is where clients connect.
type port struct {
	Number uint16
	// Node names the node of a port in host mode. Empty, the port is on all nodes.
	Node string `json:",omitempty"`
	// IP is set if the port is bound to one address. Else IsIPv6 chooses among the node's.
	IP     string `json:",omitempty"`
	IsIPv6 bool   `json:",omitempty"`
}

func (p port) String() string {
	name := fmt.Sprint("port ", p.Number)
	if p.Node != "" {
		name += " of " + p.Node
	}
	if p.IsIPv6 {
		name += " over IPv6"
	}

	return name
}

// publication is a port that is published at all addresses, and so perhaps over IPv6.
type publication struct {
	Number, Target uint16
	Protocol       network.IPProtocol
	// Node is empty for the routing mesh.
	Node string
	// Network names the container's own bridge, and HasIPv6 describes that. Without one, the default bridge serves.
	Network string
	HasIPv6 bool
}

func (p publication) at(isIPv6 bool) port {
	return port{Number: p.Number, Node: p.Node, IsIPv6: isIPv6}
}

// forecast says what Shoal would do for a port's clients.
type forecast struct {
	// HasIPv6 means that one of its nodes has an IPv6 address, and IsServed that the port would be published there.
	HasIPv6, IsServed bool
	// IsGuarded means that a node's firewall keeps some IPv4 clients from the port.
	IsGuarded bool
}

const (
	// opProbe returns those of the addresses that accept no TCP connection.
	opProbe fleet.Op[[]string, []string] = "probe"
	// opListGuarded returns those of the ports from which the firewall keeps some IPv4 clients.
	opListGuarded fleet.Op[[]publication, []publication] = "list-guarded"
)

// portSurvey is how a group's ports are in Docker, and how they would be in Shoal.
type portSurvey struct {
	isClosed  map[port]bool
	forecasts map[publication]forecast
}

// listProbes returns the places at which a member's TCP ports are to be the same on both sides. One that is bound to an
// address is also tried at the node's others.
func (m *member) listProbes() (probes []port) {
	for _, p := range m.Ports {
		probes = append(probes, p)
		if p.IP != "" {
			probes = append(probes, port{Number: p.Number, Node: p.Node})
		}
		if p.Node != "" {
			probes = append(probes, port{Number: p.Number, Node: p.Node, IsIPv6: true})
		}
	}

	return probes
}

func (t *takeover) surveyPorts(ctx context.Context, g *group) (s portSurvey, err error) {
	var probes []port
	var published []publication
	for _, m := range g.Members {
		probes, published = append(probes, m.listProbes()...), append(published, m.published...)
	}

	for _, p := range published {
		if p.Node != "" && p.Protocol == network.TCP {
			probes = append(probes, p.at(true))
		}
	}

	closed, err := t.machines.findClosed(ctx, probes)
	if err != nil {
		return s, err
	}

	s.isClosed = map[port]bool{}
	for _, p := range closed {
		s.isClosed[p] = true
	}

	s.forecasts, err = t.machines.forecastPorts(ctx, published)
	return s, err
}

// isServedByDocker reports whether a port has had IPv6 clients. Docker's routing mesh accepts their connections, but
// never answers. Its proxy serves the other ports, of which only TCP's can be tried, and only while they are in use.
func (s portSurvey) isServedByDocker(m *member, p publication) bool {
	return p.Node != "" && (p.Protocol != network.TCP || m.Running == 0 || !s.isClosed[p.at(true)])
}

// listBroken returns a member's ports of Docker's routing mesh that are closed although no rule says so.
func (s portSurvey) listBroken(m *member) (broken []port) {
	for _, p := range m.published {
		isTried := m.Running > 0 && p.Node == "" && p.Protocol == network.TCP
		if isTried && s.isClosed[p.at(false)] && !s.forecasts[p].IsGuarded {
			broken = append(broken, p.at(false))
		}
	}

	return broken
}

// describeChanges names a member's ports that would open or close for IPv6 clients.
func (s portSurvey) describeChanges(m *member) (remarks fleet.Remarks) {
	var lost, opened, exposed []string
	wayOut := `set "ipv6": true in Shoal's daemon.json`
	for _, p := range m.published {
		f := s.forecasts[p]
		switch name := fmt.Sprint(p.Number, "/", p.Protocol); {
		case !f.HasIPv6, f.IsServed == s.isServedByDocker(m, p):
		case !f.IsServed:
			lost = append(lost, name)
			if p.Network != "" {
				wayOut = "give the network " + p.Network + " IPv6"
			}
		case f.IsGuarded || p.Node != "":
			exposed = append(exposed, name)
		default:
			opened = append(opened, name)
		}
	}

	add := func(weight fleet.Weight, format string, names []string) {
		names = slices.Compact(slices.Sorted(slices.Values(names)))
		if len(names) > 0 {
			remarks.Add(weight, m.Name, format, text.ListSome(names, shownPorts))
		}
	}

	add(fleet.Loss, "stops answering IPv6 clients on %s. If you have any, "+wayOut+", and let it listen on [::]", lost)
	add(fleet.Note, "is published over IPv6 too, on %s", opened)
	add(fleet.Risk, "may be open to all IPv6 clients on %s, which a firewall guards today: "+
		"add a rule for forwarded IPv6 traffic first", exposed)
	return remarks
}

// sortPorts returns a member's ports that must be open after a move, and those that must be closed. What the plan has
// named is in neither list.
func (s portSurvey) sortPorts(m *member) (open, closed []port) {
	if m.Running == 0 {
		return nil, nil
	}

	isServed := map[port]bool{}
	for _, p := range m.published {
		if p.Protocol == network.TCP && s.forecasts[p].IsServed {
			isServed[p.at(true)] = true
		}
	}

	for _, p := range m.listProbes() {
		switch overIPv4 := (port{Number: p.Number, Node: p.Node}); {
		case s.isClosed[p] && !isServed[p]:
			closed = append(closed, p)
		case s.isClosed[p]:
		case slices.Contains(m.Ports, p), isServed[p] && !s.isClosed[overIPv4]: // Docker's proxy accepts for anybody
			open = append(open, p)
		}
	}

	return open, closed
}

// planPorts names the ports of a new group that a move would open or close.
func (t *takeover) planPorts(ctx context.Context, g *group) (remarks fleet.Remarks, _ error) {
	s, err := t.surveyPorts(ctx, g)
	if err != nil {
		return nil, fmt.Errorf("trying its ports: %w", err)
	}

	for _, m := range g.Members {
		remarks = append(remarks, s.describeChanges(m)...)
		for _, p := range s.listBroken(m) {
			remarks.Add(fleet.Risk, m.Name, "accepts no connection on %s in Docker, and may be open in Shoal", p)
		}
	}

	return remarks, nil
}

// notePorts gives a new group's members the ports that [takeover.checkPorts] tries.
func (t *takeover) notePorts(ctx context.Context, g *group) error {
	s, err := t.surveyPorts(ctx, g)
	if err != nil {
		return err
	}

	for _, m := range g.Members {
		m.Ports, m.Closed = s.sortPorts(m)
		if broken := s.listBroken(m); t.request.Force {
			m.Closed = slices.DeleteFunc(m.Closed, func(p port) bool { return slices.Contains(broken, p) })
		}
	}

	return nil
}

// checkPorts fails unless the ports that were open in Docker are so on a side. In Shoal, the others must be closed.
func (t *takeover) checkPorts(ctx context.Context, g *group, side fleet.Side) error {
	var probes []port
	for _, m := range g.Members {
		probes = append(probes, m.Ports...)
		if side == fleet.Shoal {
			probes = append(probes, m.Closed...)
		}
	}

	closed, err := t.machines.findClosed(ctx, probes)
	if err != nil {
		return err
	}

	for _, m := range g.Members {
		i := slices.IndexFunc(m.Closed, func(p port) bool { return !slices.Contains(closed, p) })
		if i >= 0 && side == fleet.Shoal {
			return fmt.Errorf("%s's %s %w: close it for both, or open it in Docker", m.Name, m.Closed[i], errExposed)
		}
	}

	for _, m := range g.Members {
		if i := slices.IndexFunc(m.Ports, func(p port) bool { return slices.Contains(closed, p) }); i >= 0 {
			return fmt.Errorf("%s accepts no connection on %s", m.Name, m.Ports[i])
		}
	}

	return nil
}

func (ms fleetMachines) forecastPorts(ctx context.Context, all []publication) (map[publication]forecast, error) {
	networks, err := ms.fleet.Shoal.NetworkList(ctx, client.NetworkListOptions{})
	if err != nil {
		return nil, err
	}

	hasMesh := slices.ContainsFunc(networks.Items, func(n network.Summary) bool { return n.Ingress && n.EnableIPv6 })
	var mu sync.Mutex
	forecasts := map[publication]forecast{}
	err = ms.fleet.Each(func(n *fleet.Node) error {
		own := slices.DeleteFunc(slices.Clone(all), func(p publication) bool { return p.Node != "" && p.Node != n.Name })
		if len(own) == 0 {
			return nil
		}

		bridge, err := n.Shoal.NetworkInspect(ctx, network.NetworkBridge, client.NetworkInspectOptions{})
		if err != nil {
			return err
		}

		guarded, err := opListGuarded.Call(ctx, n, own)
		mu.Lock()
		defer mu.Unlock()

		for _, p := range own {
			f := forecast{
				HasIPv6:   forecasts[p].HasIPv6 || n.AddrOf(true) != "",
				IsServed:  p.HasIPv6,
				IsGuarded: forecasts[p].IsGuarded || slices.Contains(guarded, p),
			}
			if p.Node == "" {
				f.IsServed = hasMesh
			} else if p.Network == "" {
				f.IsServed = bridge.Network.EnableIPv6
			}

			forecasts[p] = f
		}

		return err
	})

	return forecasts, err
}

// findClosed tries each port from another node, unless there is none or the port is bound to one address. A port of
// the routing mesh is tried on the first node.
func (ms fleetMachines) findClosed(ctx context.Context, ports []port) (closed []port, err error) {
	nodes := ms.fleet.Nodes
	tries := map[*fleet.Node]map[string][]port{} // by who tries them, and by address
	for _, p := range ports {
		target, err := ms.fleet.Node(cmp.Or(p.Node, nodes[0].Name))
		if err != nil {
			return nil, err
		}

		addr := cmp.Or(p.IP, target.AddrOf(p.IsIPv6))
		if addr == "" {
			closed = append(closed, p)
			continue
		}

		from := nodes[(slices.Index(nodes, target)+1)%len(nodes)]
		if p.IP != "" || from.AddrOf(p.IsIPv6) == "" {
			from = target
		}
		if tries[from] == nil {
			tries[from] = map[string][]port{}
		}

		addr = net.JoinHostPort(addr, strconv.Itoa(int(p.Number)))
		tries[from][addr] = append(tries[from][addr], p)
	}

	var mu sync.Mutex
	err = ms.fleet.Each(func(n *fleet.Node) error {
		if len(tries[n]) == 0 {
			return nil
		}

		addrs, err := opProbe.Call(ctx, n, slices.Collect(maps.Keys(tries[n])))
		mu.Lock()
		defer mu.Unlock()

		for _, addr := range addrs {
			closed = append(closed, tries[n][addr]...)
		}

		return err
	})

	return closed, err
}
