package takeover

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/migrate"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/carry"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/text"
)

// The labels that both sides give to a stack's objects, and to a task's container.
const (
	labelStack       = "com.docker.stack.namespace"
	labelServiceName = "com.docker.swarm.service.name"
)

// unsteerable words the risk of a service for which [canSteer] is false.
const unsteerable = "it has a volume for each slot and several slots on a node, and Docker may start one away from " +
	"its data. The undo then fails"

var (
	// idTemplate matches a placeholder whose value differs between the sides.
	idTemplate = regexp.MustCompile(`\{\{.*\.(Node\.ID|Service\.ID|Task\.ID|Task\.Name)`)
	// nodeConstraint matches a constraint that leaves one node.
	nodeConstraint = regexp.MustCompile(`^\s*node\.(id|hostname)\s*==`)
)

// dockerView is what a survey has read.
type dockerView struct {
	tasks      map[string][]swarm.Task      // by the ID of their service
	containers map[string]container.Summary // those of tasks that run, by ID
	networks   map[string]string            // the names of those that join members, by ID
	nodeNames  map[string]string            // the fleet's, by Docker's ID
	hostnames  []string                     // of all Shoal's nodes
	// volumeOptions is the result of [services.listVolumeOptions].
	volumeOptions map[string]map[string]map[string]string
}

func (s *services) survey(ctx context.Context) ([]*member, error) {
	if s.fleet.DockerManager == nil {
		return nil, nil
	}

	list, err := s.fleet.API(fleet.Docker).ServiceList(ctx, client.ServiceListOptions{})
	if err != nil {
		return nil, err
	}

	view, err := s.readView(ctx)
	if err != nil {
		return nil, err
	}

	var members []*member
	for _, service := range list.Items {
		spec := &service.Spec
		isOurs := strings.HasPrefix(spec.Name, configPrefix)
		if spec.TaskTemplate.ContainerSpec != nil && !isOurs && !isStopped(spec) {
			members = append(members, view.describe(service))
		}
	}

	return members, nil
}

func (s *services) readView(ctx context.Context) (*dockerView, error) {
	v := &dockerView{
		tasks:     map[string][]swarm.Task{},
		networks:  map[string]string{},
		nodeNames: map[string]string{},
	}
	docker := s.fleet.API(fleet.Docker)
	tasks, err := docker.TaskList(ctx, client.TaskListOptions{})
	if err != nil {
		return nil, err
	}

	for _, t := range tasks.Items {
		v.tasks[t.ServiceID] = append(v.tasks[t.ServiceID], t)
	}

	networks, err := docker.NetworkList(ctx, client.NetworkListOptions{})
	if err != nil {
		return nil, err
	}

	for _, n := range networks.Items {
		if n.Scope == "swarm" && !n.Ingress {
			v.networks[n.ID] = n.Name
		}
	}

	nodes, err := s.fleet.Shoal.NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return nil, err
	}

	for _, n := range nodes.Items {
		v.hostnames = append(v.hostnames, n.Description.Hostname)
	}
	for _, n := range s.fleet.Nodes {
		v.nodeNames[n.DockerID] = n.Name
	}

	v.volumeOptions, err = s.listVolumeOptions(ctx)
	if err != nil {
		return nil, err
	}

	v.containers, err = s.listContainers(ctx, fleet.Docker)
	return v, err
}

// listContainers returns the containers of tasks that run on a side, by ID.
func (s *services) listContainers(ctx context.Context, side fleet.Side) (map[string]container.Summary, error) {
	var mu sync.Mutex
	found := map[string]container.Summary{}
	err := s.fleet.Each(func(n *fleet.Node) error {
		filters := client.Filters{}.Add("label", labelServiceName)
		list, err := n.API(side).ContainerList(ctx, client.ContainerListOptions{Filters: filters})
		mu.Lock()
		defer mu.Unlock()

		for _, c := range list.Items {
			found[c.ID] = c
		}

		return err
	})

	return found, err
}

// describe returns the member that a service is.
func (v *dockerView) describe(service swarm.Service) *member {
	settleSpec(&service.Spec) // an earlier takeover may have left its label
	spec, fate := migrate.Adapt(service, v.tasks[service.ID])
	if cluster.IsJob(&spec) && cluster.Scheduled(&spec) {
		fate = migrate.Ended // Docker knows no schedule, and has nothing to stop
	}

	m := &member{Kind: kindService, Name: spec.Name, Unit: unit{unitService, spec.Name}}
	if stack := spec.Labels[labelStack]; stack != "" {
		m.Unit = unit{unitStack, stack}
	}

	m.Image = carry.Image{Owner: m.Name, Name: spec.TaskTemplate.ContainerSpec.Image, IsTask: true}
	m.usesHostGateway = namesHostGateway(spec.TaskTemplate.ContainerSpec.Hosts)
	v.addLinks(m, &spec)
	v.addTasks(m, &spec, v.tasks[service.ID])
	addPorts(m, &spec)
	addFate(m, service, fate)

	saved := savedService{ID: service.ID, Fate: fate, Spec: spec}
	reason := v.findReasonToStay(&spec)
	if reason != "" {
		v.keepOnNodes(m, &saved.Spec, reason)
	}

	var lasting []string // of its tasks, what a restart on the same node does not change
	for _, use := range m.uses {
		if !use.IsAnonymous {
			lasting = append(lasting, fmt.Sprint(use.Mount.Source, "/", use.Node, "/", use.Slot))
		}
	}

	if spec.Mode.Replicated != nil && (reason != "" || len(lasting) > 0) {
		saved.Homes, saved.Slots = m.Nodes, listSlots(m)
	}
	if hasVolumePerSlot(&spec) && !canSteer(saved.Slots) {
		m.remarks.Add(fleet.Risk, m.Name, "may not go back: %s", unsteerable)
	}

	m.Saved, _ = json.Marshal(saved) // it has come as JSON
	m.fingerprint = fmt.Sprint(string(m.Saved), lasting, slices.Compact(slices.Sorted(maps.Values(m.Image.IDs))))
	return m
}

// listSlots returns the node of each slot, if the replicas have named volumes on several nodes. A slot that did not run
// gets the node of the next one that did.
func listSlots(m *member) (slots []string) {
	for _, use := range m.uses { // in the order of the slots
		for !use.IsAnonymous && len(m.Nodes) > 1 && len(slots) < use.Slot {
			slots = append(slots, use.Node)
		}
	}

	return slots
}

func hasVolumePerSlot(spec *swarm.ServiceSpec) bool {
	return slices.ContainsFunc(spec.TaskTemplate.ContainerSpec.Mounts, func(mt mount.Mount) bool {
		return mt.Type == mount.TypeVolume && strings.Contains(mt.Source, ".Task.Slot")
	})
}

// canSteer reports whether [growSpec] leads each slot to its node. It cannot choose among nodes that have replicas.
func canSteer(slots []string) bool {
	for i, node := range slots {
		isNew := !slices.Contains(slots[:i], node)
		if !isNew && slices.ContainsFunc(slots[:i], func(other string) bool { return other != node }) {
			return false
		}
	}

	return true
}

func addFate(m *member, service swarm.Service, fate migrate.Fate) {
	switch {
	case fate == migrate.StillRunning:
		m.remarks.Add(fleet.Refusal, m.Name, "is a job that still runs: wait for its end, or remove it")
		m.Image = carry.Image{}
	case fate == migrate.LeftOut:
		m.remarks.Add(fleet.Note, m.Name, "is left to your next deploy, because it would run again")
		m.Image = carry.Image{}
	case fate == migrate.Ended && !cluster.IsJob(&service.Spec):
		m.remarks.Add(fleet.Note, m.Name, "has ended for good, and gets 0 replicas")
	case fate == migrate.Copied && service.Spec.Mode.Replicated != nil:
		if wanted := countReplicas(&service.Spec); uint64(m.Running) < wanted {
			m.remarks.Add(fleet.Note, m.Name, "runs %d of %s, and no more need come up in Shoal",
				m.Running, text.Count(int(wanted), "task"))
		}
	}

	if u := service.UpdateStatus; u != nil && m.Running > 0 &&
		(u.State == swarm.UpdateStateUpdating || u.State == swarm.UpdateStateRollbackStarted) {
		m.remarks.Add(fleet.Refusal, m.Name, "is being updated: wait until that has ended")
	}
}

func (v *dockerView) addLinks(m *member, spec *swarm.ServiceSpec) {
	for _, n := range spec.TaskTemplate.Networks {
		if name, ok := v.networks[n.Target]; ok {
			m.links = append(m.links, link{kind: linkNetwork, name: name})
		}
	}

	for _, mt := range spec.TaskTemplate.ContainerSpec.Mounts {
		if mt.Type == mount.TypeBind {
			m.links = append(m.links, link{kind: linkBind, name: path.Clean(mt.Source), isReadOnly: mt.ReadOnly})
		}
	}
}

// addTasks notes where a service runs, and with which image and volumes. Slots count from 1 without gaps, as Shoal's
// will.
func (v *dockerView) addTasks(m *member, spec *swarm.ServiceSpec, tasks []swarm.Task) {
	tasks = slices.DeleteFunc(slices.Clone(tasks), func(t swarm.Task) bool {
		return t.DesiredState != swarm.TaskStateRunning && t.DesiredState != swarm.TaskStateReady
	})
	slices.SortFunc(tasks, func(a, b swarm.Task) int {
		return strings.Compare(fmt.Sprintf("%9d%s", a.Slot, a.NodeID), fmt.Sprintf("%9d%s", b.Slot, b.NodeID))
	})

	hasGaps := false
	for i, t := range tasks {
		slot := 0
		if t.Slot != 0 {
			slot, hasGaps = i+1, hasGaps || t.Slot != i+1
		}
		if !isRunning(t) || t.Status.ContainerStatus == nil {
			continue
		}

		if c, ok := v.containers[t.Status.ContainerStatus.ContainerID]; ok {
			addContainer(m, spec, c, v.nodeNames[t.NodeID], slot)
			checkBoundPorts(m, c, v.nodeNames[t.NodeID])
		}
	}

	slices.Sort(m.Nodes)
	m.Nodes = slices.Compact(m.Nodes)
	v.checkWhereabouts(m, spec, tasks)
	for _, mt := range spec.TaskTemplate.ContainerSpec.Mounts {
		switch {
		case mt.Type != mount.TypeVolume || mt.Source == "":
		case idTemplate.MatchString(mt.Source):
			m.remarks.Add(fleet.Refusal, m.Name, "its volume %s is named by an ID, which differs in Shoal: "+
				"name it by {{.Task.Slot}} or {{.Node.Hostname}}", mt.Source)
		case hasGaps && strings.Contains(mt.Source, ".Task.Slot"):
			m.remarks.Add(fleet.Refusal, m.Name, "its volume %s is named by slots that have gaps, and Shoal's have "+
				"none: scale it up until they are filled", mt.Source)
		case m.Running == 0:
			m.uses = append(m.uses, carry.Use{Owner: m.Name, Mount: mt, IsTask: true})
		}
	}

	for _, use := range m.uses {
		m.links = append(m.links, link{kind: linkVolume, name: use.Mount.Source})
	}
}

func isRunning(t swarm.Task) bool {
	return t.DesiredState == swarm.TaskStateRunning && t.Status.State == swarm.TaskStateRunning
}

func addContainer(m *member, spec *swarm.ServiceSpec, c container.Summary, node string, slot int) {
	if m.Image.IDs == nil {
		m.Image.IDs = map[string]string{}
	}

	m.Running++
	m.Nodes, m.Image.IDs[node] = append(m.Nodes, node), c.ImageID
	slices.SortFunc(c.Mounts, func(a, b container.MountPoint) int {
		return strings.Compare(a.Destination, b.Destination)
	})

	for _, mounted := range c.Mounts {
		if mounted.Type != mount.TypeVolume {
			continue
		}

		mt := mount.Mount{Type: mount.TypeVolume, Target: mounted.Destination} // the image may ask for it
		for _, wanted := range spec.TaskTemplate.ContainerSpec.Mounts {
			if path.Clean(wanted.Target) == mounted.Destination {
				mt = wanted
			}
		}

		isAnonymous := mt.Source == ""
		mt.Source = mounted.Name
		m.uses = append(m.uses, carry.Use{
			Owner:       m.Name,
			Mount:       mt,
			Node:        node,
			Slot:        slot,
			IsAnonymous: isAnonymous,
			IsTask:      true,
		})
	}
}

func listPorts(spec *swarm.ServiceSpec) []swarm.PortConfig {
	if spec.EndpointSpec == nil {
		return nil
	}

	return spec.EndpointSpec.Ports
}

func addPorts(m *member, spec *swarm.ServiceSpec) {
	for _, config := range listPorts(spec) {
		nodes := []string{""}
		if config.PublishMode == swarm.PortConfigPublishModeHost {
			nodes = m.Nodes
		}
		if config.PublishedPort == 0 {
			continue
		}

		for _, node := range nodes {
			p := publication{
				Number:   uint16(config.PublishedPort),
				Target:   uint16(config.TargetPort),
				Protocol: cmp.Or(config.Protocol, network.TCP),
				Node:     node,
			}

			m.published = append(m.published, p)
			if p.Protocol == network.TCP {
				m.Ports = append(m.Ports, p.at(false))
			}
		}
	}
}

// checkBoundPorts names the ports of a task that an option of Docker's gateway bridge binds to one address.
func checkBoundPorts(m *member, c container.Summary, node string) {
	for _, p := range c.Ports {
		if p.IP.IsValid() && !p.IP.IsUnspecified() {
			m.remarks.Add(fleet.Risk, m.Name, "has port %d only at %s of %s, and Shoal publishes it at all addresses: "+
				"give it the label shoal.publish.from.%[1]d", p.PublicPort, p.IP, node)
		}
	}
}

// keepOnNodes constrains a service to the nodes that run it, unless it names one itself.
func (v *dockerView) keepOnNodes(m *member, spec *swarm.ServiceSpec, reason string) {
	pins := pinTo("node.hostname", m.Nodes, v.hostnames)
	switch {
	case slices.ContainsFunc(listConstraints(spec), nodeConstraint.MatchString):
	case len(pins) > 0:
		addConstraints(spec, pins...)
		m.remarks.Add(fleet.Note, m.Name, "stays on %s, for %s. In its Compose file, add to "+
			"deploy.placement.constraints: %s", text.List(m.Nodes), reason, strings.Join(pins, ", "))
	case len(m.Nodes) == 0 && len(v.hostnames) > 1:
		m.remarks.Add(fleet.Note, m.Name, "has no task that shows which node it needs for %s: "+
			"give it a constraint", reason)
	}
}
