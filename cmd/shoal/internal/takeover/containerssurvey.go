package takeover

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/carry"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
)

// anonymousName matches the names that Docker gives to volumes.
var anonymousName = regexp.MustCompile(`^[0-9a-f]{64}$`)

// nodeView is what a survey has read of one node's Docker.
type nodeView struct {
	node       string
	containers []inspected                // the plain ones
	networks   map[string]network.Summary // by name
}

// inspected is a container, with a field that the API has dropped and older daemons have.
type inspected struct {
	container.InspectResponse
	// mac is set if the user has chosen it.
	mac network.HardwareAddr
}

func (c *containers) survey(ctx context.Context) (members []*member, err error) {
	var mu sync.Mutex
	err = c.fleet.Each(func(n *fleet.Node) error {
		view, err := c.readNode(ctx, n)
		if err != nil {
			return err
		}

		mu.Lock()
		defer mu.Unlock()

		for _, found := range view.containers {
			members = append(members, view.describe(found))
		}

		return nil
	})

	return members, err
}

func (c *containers) readNode(ctx context.Context, n *fleet.Node) (*nodeView, error) {
	list, err := n.Docker.ContainerList(ctx, client.ContainerListOptions{All: true})
	if err != nil {
		return nil, err
	}

	v := &nodeView{node: n.Name, networks: map[string]network.Summary{}}
	for _, listed := range list.Items {
		if listed.Labels[labelServiceName] != "" || listed.State == container.StateRemoving {
			continue
		}

		found, err := n.Docker.ContainerInspect(ctx, listed.ID, client.ContainerInspectOptions{})
		if errdefs.IsNotFound(err) {
			continue
		} else if err != nil {
			return nil, err
		}

		var old struct {
			Config struct{ MacAddress network.HardwareAddr }
		}
		_ = json.Unmarshal(found.Raw, &old) // Docker has checked the address
		v.containers = append(v.containers, inspected{found.Container, old.Config.MacAddress})
	}

	// A worker knows only the overlay networks that are in use on it.
	sources := []*fleet.Node{n}
	if manager := c.fleet.DockerManager; n.DockerID != "" && manager != nil && len(v.containers) > 0 {
		sources = append(sources, manager)
	}

	for _, source := range sources {
		networks, err := source.Docker.NetworkList(ctx, client.NetworkListOptions{})
		if err != nil {
			return nil, err
		}

		for _, found := range networks.Items {
			if source == n || found.Driver == driverOverlay {
				v.networks[found.Name] = found
			}
		}
	}

	return v, nil
}

// nameOf returns the name of the plain container that has a name or an ID, or "" for any other.
func (v *nodeView) nameOf(ref string) string {
	i := slices.IndexFunc(v.containers, func(c inspected) bool { return c.Name == "/"+ref })
	if i < 0 {
		i = slices.IndexFunc(v.containers, func(c inspected) bool { return strings.HasPrefix(c.ID, ref) })
	}
	if i < 0 {
		return ""
	}

	return strings.TrimPrefix(v.containers[i].Name, "/")
}

// describe returns the member that a container is.
func (v *nodeView) describe(c inspected) *member {
	name := strings.TrimPrefix(c.Name, "/")
	m := &member{
		Kind:  kindContainer,
		Name:  name,
		Node:  v.node,
		Unit:  unit{unitContainer, name},
		Image: carry.Image{Owner: name, Name: c.Config.Image, IDs: map[string]string{v.node: c.Image}},
	}
	if project := c.Config.Labels[labelProject]; project != "" && c.Config.Labels[labelComposeHash] != "" {
		m.Unit = unit{unitProject, project} // without the hash, the label is that of an image that Compose has built
	}
	if c.State.Running && !c.State.Restarting {
		m.Running, m.Nodes = 1, []string{v.node}
	}

	saved := savedContainer{
		definition: define(&c.InspectResponse, func(ref string) string {
			if v.nameOf(ref) == "" {
				m.remarks.Add(fleet.Refusal, name, "shares a namespace with %.12s, which is a task or is gone: "+
					"remove the container", ref)
			}

			return v.nameOf(ref)
		}),
		Starts:      c.State.Running || c.State.Restarting,
		IsUnhealthy: c.State.Health != nil && c.State.Health.Status == container.Unhealthy && c.State.Running,
	}
	if main := saved.Endpoints[string(saved.HostConfig.NetworkMode)]; main != nil {
		main.MacAddress = c.mac
	}

	v.addNetworks(m, &saved.definition, c)
	saved.Needs = v.addNeeds(m, saved.definition)
	addMounts(m, c.Mounts)
	if addr := v.findDefaultAddr(c); addr.IsValid() {
		saved.bindPorts(addr)
	}

	m.usesHostGateway = namesHostGateway(c.HostConfig.ExtraHosts)
	addPortBindings(m, saved.definition)
	addState(m, c)
	if m.Unit.Kind == unitProject && refersByID(c.HostConfig) {
		m.remarks.Add(fleet.Note, name, "refers to another container by its ID, so Compose will create it anew once")
	}

	// What runs and what is healthy may change without outdating a plan, but not what is to run.
	lasting, _ := json.Marshal(saved.definition) // it has come as JSON
	m.fingerprint = fmt.Sprint(c.ID, saved.Starts, c.State.Paused, string(lasting))
	m.Saved, _ = json.Marshal(saved)
	return m
}

// refersByID reports whether Compose's hash of a container includes the ID of another.
func refersByID(host *container.HostConfig) bool {
	return host.NetworkMode.IsContainer() || host.PidMode.IsContainer() || host.IpcMode.IsContainer() ||
		len(host.VolumesFrom) > 0
}

func addState(m *member, c inspected) {
	switch {
	case c.HostConfig.AutoRemove:
		m.remarks.Add(fleet.Refusal, m.Name, "was started with --rm, so a stop would remove it and leave no way "+
			"back: wait for its end, or run it again without")
	case c.State.Paused:
		m.remarks.Add(fleet.Refusal, m.Name, "is paused: unpause or stop it")
	case c.State.Dead:
		m.remarks.Add(fleet.Refusal, m.Name, "is dead: remove it")
	case c.State.Restarting:
		m.remarks.Add(fleet.Note, m.Name, "keeps restarting, and need not come up in Shoal")
	case !c.State.Running:
		m.remarks.Add(fleet.Note, m.Name, "is stopped, and stays so")
	case c.State.Health != nil && c.State.Health.Status == container.Unhealthy:
		m.remarks.Add(fleet.Note, m.Name, "is unhealthy, and need not be healthy in Shoal")
	}
}

// addNetworks completes a definition. Docker's default bridge joins no members, since it resolves no names.
func (v *nodeView) addNetworks(m *member, d *definition, c inspected) {
	d.Networks = map[string]client.NetworkCreateOptions{}
	for _, name := range slices.Sorted(maps.Keys(d.Endpoints)) {
		n, ok := v.networks[name]
		switch {
		case name == network.NetworkBridge:
			continue
		case !ok:
			m.remarks.Add(fleet.Refusal, m.Name, "its network %s is gone: disconnect or remove the container", name)
			continue
		case n.Driver == driverOverlay: // Docker shows every address on it as a fixed one
			m.links = append(m.links, link{kind: linkNetwork, name: name})
			m.remarks.Add(fleet.Note, m.Name, "gets another address on %s", name)
		case n.Driver == driverBridge && n.Scope == "local":
			m.links = append(m.links, link{kind: linkNetwork, name: name, node: v.node})
			fixed := c.NetworkSettings.Networks[name].IPAMConfig
			if fixed != nil && (fixed.IPv4Address.IsValid() || fixed.IPv6Address.IsValid()) {
				m.remarks.Add(fleet.Refusal, m.Name, "has a fixed address on %s, whose subnet stays with Docker: "+
					"create it again without one", name)
			}
		default:
			m.remarks.Add(fleet.Refusal, m.Name, "is on the %s network %s, and only a node's bridges and overlay "+
				"networks move: create it in Shoal yourself", n.Driver, name)
		}

		d.Networks[name] = defineNetwork(n)
	}
}

// addNeeds returns the containers that a member waits for, and links it to those that it cannot start without.
func (v *nodeView) addNeeds(m *member, d definition) (needs []need) {
	m.links = append(m.links, link{kind: linkContainer, name: m.Name, node: v.node})
	for _, donor := range d.listDonors() {
		needs = append(needs, need{Name: donor})
		m.links = append(m.links, link{kind: linkContainer, name: donor, node: v.node})
	}

	for dependency := range strings.SplitSeq(d.Config.Labels[labelDependsOn], ",") {
		service, condition, _ := strings.Cut(dependency, ":")
		for _, other := range v.containers {
			labels := other.Config.Labels
			if service != "" && labels[labelComposeService] == service && labels[labelProject] == m.Unit.Name {
				needs = append(needs, need{other.Name[1:], strings.HasPrefix(condition, "service_healthy")})
			}
		}
	}

	return needs
}

func addMounts(m *member, mounted []container.MountPoint) {
	for _, mt := range sortMounts(mounted) {
		switch mt.Type {
		case mount.TypeBind:
			m.links = append(m.links, link{linkBind, path.Clean(mt.Source), m.Node, !mt.RW})
		case mount.TypeVolume:
			m.links = append(m.links, link{kind: linkVolume, name: mt.Name, node: m.Node})
			m.uses = append(m.uses, carry.Use{
				Owner:       m.Name,
				Mount:       mount.Mount{Type: mt.Type, Source: mt.Name, Target: mt.Destination},
				Node:        m.Node,
				IsAnonymous: anonymousName.MatchString(mt.Name),
			})
		}
	}
}

// findDefaultAddr returns the one address at which Docker publishes the ports of a container that name none, as with
// "ip" in its daemon.json. It is invalid if they are at all addresses.
func (v *nodeView) findDefaultAddr(c inspected) netip.Addr {
	if c.NetworkSettings == nil {
		return netip.Addr{}
	}

	bound := slices.Concat(slices.Collect(maps.Values(c.NetworkSettings.Ports))...) // none while it is stopped
	for _, name := range slices.Sorted(maps.Keys(c.NetworkSettings.Networks)) {
		if v.networks[name].Driver == driverOverlay {
			name = gatewayBridge
		}

		addr, err := netip.ParseAddr(v.networks[name].Options[optionHostBinding])
		isInUse := slices.ContainsFunc(bound, func(b network.PortBinding) bool { return b.HostIP == addr })
		if err == nil && !addr.IsUnspecified() && (isInUse || len(bound) == 0) {
			return addr
		}
	}

	return netip.Addr{}
}

// addPortBindings notes the ports whose numbers the user has chosen.
func addPortBindings(m *member, d definition) {
	if d.HostConfig.NetworkMode.IsHost() { // neither side publishes them
		return
	}

	published := publication{Node: m.Node}
	published.Network, published.HasIPv6 = d.findGatewayBridge()

	isChosenByDaemon := d.HostConfig.PublishAllPorts
	for target, bindings := range d.HostConfig.PortBindings {
		for _, b := range bindings {
			number, err := strconv.ParseUint(b.HostPort, 10, 16)
			if err != nil || number == 0 {
				isChosenByDaemon = true
				continue
			}

			published.Number, published.Target, published.Protocol = uint16(number), target.Num(), target.Proto()
			if !b.HostIP.IsValid() || b.HostIP == netip.IPv6Unspecified() {
				m.published = append(m.published, published)
			}

			switch p := published.at(false); {
			case target.Proto() != network.TCP, b.HostIP == netip.IPv6Unspecified():
			case b.HostIP.IsValid() && !b.HostIP.IsUnspecified():
				p.IP = b.HostIP.String()
				fallthrough
			default:
				m.Ports = append(m.Ports, p)
			}
		}
	}

	if isChosenByDaemon && m.Running > 0 {
		m.remarks.Add(fleet.Note, m.Name, "has a port that Docker chose, and gets another, as at any start")
	}
}
