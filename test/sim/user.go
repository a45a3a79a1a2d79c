package sim

import (
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/transition"
)

// The IDs of the networks.
const (
	ingressID = "ingress-id"
	overlayID = "overlay-id"
)

// newNetworks returns the ingress network and a dual-stack overlay for services. Small ones can run out of addresses.
func newNetworks(small bool) []*cluster.Network {
	bits, bits6 := 24, 64
	if small {
		bits, bits6 = 26, 122
	}

	subnet := func(addr string, bits int) swarm.IPAMConfig {
		return swarm.IPAMConfig{Subnet: netip.PrefixFrom(netip.MustParseAddr(addr), bits)}
	}

	mesh := &cluster.Network{}
	mesh.ID = ingressID
	mesh.Spec.Name = "ingress"
	mesh.Spec.Ingress = true
	mesh.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{subnet("10.0.0.0", bits)}}

	overlay := &cluster.Network{}
	overlay.ID = overlayID
	overlay.Spec.Name = "overlay"
	overlay.DriverState.Options = map[string]string{cluster.OptionVNI: "4097"}
	overlay.IPAMOptions = &swarm.IPAMOptions{
		Configs: []swarm.IPAMConfig{subnet("10.1.0.0", bits), subnet("fd00::", bits6)},
	}

	return []*cluster.Network{mesh, overlay}
}

// addNode joins a new worker to the swarm.
func (w *world) addNode() {
	n := &cluster.Node{}
	n.ID = w.newID()
	n.Level = cluster.Level
	n.Spec.Role, n.Spec.Availability = swarm.NodeRoleWorker, swarm.NodeAvailabilityActive
	n.Spec.Labels = map[string]string{"zone": string('a' + rune(w.rng.IntN(3)))}
	n.Description.Hostname = "host-" + n.ID
	n.Description.Resources = swarm.Resources{NanoCPUs: 4e9, MemoryBytes: 8 << 30}
	if w.rng.IntN(2) == 0 {
		n.Description.Resources.GenericResources = []swarm.GenericResource{
			{NamedResourceSpec: &swarm.NamedGenericResource{Kind: "gpu", Value: "U1"}},
			{NamedResourceSpec: &swarm.NamedGenericResource{Kind: "gpu", Value: "U2"}},
		}
	}

	if w.opts.NAT {
		w.placeNode(n)
	}

	w.update("node "+n.ID+" joins", func(tx *store.Tx) error { tx.Write(store.Create(n)); return nil })
	if _, ok := store.Get[*cluster.Node](w.snapshot(), n.ID); ok { // the write may have committed despite an error
		w.agents[n.ID] = &agent{
			world:       w,
			id:          n.ID,
			alive:       true,
			connected:   true,
			lastContact: w.leader.store.Now(),
			tasks:       map[string]*localTask{},
		}
	}
}

// removeNode removes a node that is down, as `node rm` does.
func (w *world) removeNode(n *cluster.Node) {
	if n.Status.State != swarm.NodeStateDown {
		return
	}

	w.update("node rm "+n.ID, func(tx *store.Tx) error {
		n, ok := store.Get[*cluster.Node](tx.Snapshot, n.ID)
		if ok && n.Status.State == swarm.NodeStateDown {
			tx.Write(store.Delete(n))
		}

		return nil
	})

	if _, ok := store.Get[*cluster.Node](w.snapshot(), n.ID); !ok {
		delete(w.agents, n.ID)
	}
}

// runUserCommand runs one random command.
func (w *world) runUserCommand() {
	if w.opts.Volumes {
		w.runDataCommand()
		return
	}
	if w.opts.Canaries {
		w.runCanaryCommand()
		return
	}
	if w.opts.Hooks {
		w.runHookCommand()
		return
	}

	var services []*cluster.Service
	for s := range store.List[*cluster.Service](w.snapshot()) {
		services = append(services, s)
	}

	var nodes []*cluster.Node
	for n := range store.List[*cluster.Node](w.snapshot()) {
		nodes = append(nodes, n)
	}

	n := nodes[w.rng.IntN(len(nodes))]
	switch roll := w.rng.IntN(20); {
	case w.opts.Policies && w.rng.IntN(6) == 0:
		w.changePolicy()
	case len(services) > 0 && w.faults && w.rng.IntN(4) == 0:
		w.changeLoad(services[w.rng.IntN(len(services))].ID)
	case len(services) == 0 || roll < 5 && len(services) < 6:
		w.createService()
	case roll < 9:
		w.updateService(services[w.rng.IntN(len(services))].ID)
	case roll < 10 && w.rng.IntN(2) == 0:
		w.rebalanceService(services[w.rng.IntN(len(services))].ID)
	case roll < 11:
		w.scaleService(services[w.rng.IntN(len(services))].ID, uint64(w.rng.IntN(9)), true)
	case roll < 12 && w.rng.IntN(3) == 0:
		w.changeSchedule(services[w.rng.IntN(len(services))].ID)
	case roll < 12:
		w.relabelNode(n)
	case roll < 15:
		w.removeService(services[w.rng.IntN(len(services))].ID)
	case roll < 18:
		availability := []swarm.NodeAvailability{
			swarm.NodeAvailabilityActive, swarm.NodeAvailabilityActive,
			swarm.NodeAvailabilityPause, swarm.NodeAvailabilityDrain,
		}[w.rng.IntN(4)]
		w.setAvailability(n.ID, availability)
	case roll == 18 && len(nodes) < 9:
		w.addNode()
	case len(nodes) > 3:
		w.removeNode(n)
	}
}

func (w *world) setAvailability(id string, availability swarm.NodeAvailability) {
	w.update(fmt.Sprintf("node update --availability %s %s", availability, id), func(tx *store.Tx) error {
		n, ok := store.Get[*cluster.Node](tx.Snapshot, id)
		if !ok {
			return nil
		}

		c := n.Clone().(*cluster.Node)
		c.Spec.Availability = availability
		if availability == swarm.NodeAvailabilityDrain {
			w.stats.Drained++
		}

		tx.Write(store.PutSpec(c))
		return nil
	})
}

// createService creates a random service and claims its name and ports, as package control does.
func (w *world) createService() {
	s := &cluster.Service{}
	s.ID = w.newID()
	s.Spec.Name = fmt.Sprintf("svc%d", w.rng.IntN(8))
	flags := w.pickMode(s)
	w.maybeAutoRebalance(s)
	t := &s.Spec.TaskTemplate
	t.ContainerSpec = &swarm.ContainerSpec{Image: "hello:1"}
	delay := time.Duration(w.rng.IntN(3)) * 2500 * time.Millisecond
	t.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionAny, Delay: &delay}
	switch w.rng.IntN(10) {
	case 0:
		t.RestartPolicy = nil
	case 1:
		t.RestartPolicy.Condition = swarm.RestartPolicyConditionOnFailure
	case 2:
		t.RestartPolicy.Condition = swarm.RestartPolicyConditionNone
	case 3:
		n := uint64(1 + w.rng.IntN(3))
		t.RestartPolicy.MaxAttempts = &n
	}

	t.Placement = &swarm.Placement{}
	switch w.rng.IntN(5) {
	case 0:
		t.Placement.Constraints = []string{"node.labels.zone != a"}
	case 1:
		t.Placement.MaxReplicas = 2
	case 2:
		byZone := &swarm.SpreadOver{SpreadDescriptor: "node.labels.zone"}
		t.Placement.Preferences = []swarm.PlacementPreference{{Spread: byZone}}
	}

	if w.rng.IntN(2) == 0 && t.Resources == nil {
		cpu := int64(1+w.rng.IntN(3)) * 5e8
		t.Resources = &swarm.ResourceRequirements{Reservations: &swarm.Resources{NanoCPUs: cpu}}
	}

	if t.Resources != nil && w.rng.IntN(4) == 0 {
		gpu := &swarm.DiscreteGenericResource{Kind: "gpu", Value: 1}
		t.Resources.Reservations.GenericResources = []swarm.GenericResource{{DiscreteResourceSpec: gpu}}
	}

	if s.JobStatus == nil {
		s.Spec.UpdateConfig, s.Spec.RollbackConfig = w.randomUpdateConfig(), w.randomUpdateConfig()
	}

	w.joinStack(s)

	var claims []store.Change
	switch w.rng.IntN(4) {
	case 2:
		w.addHostPort(s)
	case 0:
		p := uint32(8080 + w.rng.IntN(6))
		s.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{
			Protocol:      "tcp",
			TargetPort:    80,
			PublishedPort: p,
			PublishMode:   swarm.PortConfigPublishModeIngress,
		}}}
		claims = append(claims, store.Create(&cluster.Claim{
			ID:        cluster.ClaimPort("tcp", p),
			Owner:     s.ID,
			OwnerName: s.Spec.Name,
		}))
	case 1:
		s.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{
			Protocol:    "tcp",
			TargetPort:  80,
			PublishMode: swarm.PortConfigPublishModeIngress,
		}}}
	default:
		t.Networks = []swarm.NetworkAttachmentConfig{{Target: overlayID}}
	}

	claims = append(claims, store.Create(&cluster.Claim{
		ID:        cluster.ClaimName(cluster.KindService, s.Spec.Name),
		Owner:     s.ID,
		OwnerName: s.Spec.Name,
	}))
	w.update(fmt.Sprintf("service create %s %s (%s)", s.Spec.Name, flags, s.ID), func(tx *store.Tx) error {
		for _, c := range claims {
			if old, ok := store.Get[*cluster.Claim](tx.Snapshot, c.ID); ok {
				return fmt.Errorf("%s is in use by %s", c.ID, old.OwnerName)
			}
		}

		for _, c := range claims {
			tx.Write(store.Create(c.Value.Clone()))
		}

		tx.Write(store.Create(s.Clone()))
		return nil
	})
}

// scaleService sets the replica count. With mayRace, another user sometimes scales the service first.
func (w *world) scaleService(id string, n uint64, mayRace bool) {
	w.update(fmt.Sprintf("service scale %s=%d", id, n), func(tx *store.Tx) error {
		if mayRace && w.faultChance(30) {
			mayRace = false
			w.scaleService(id, uint64(w.rng.IntN(9)), false)
		}

		s, ok := store.Get[*cluster.Service](tx.Snapshot, id)
		if !ok {
			return fmt.Errorf("no such service")
		}

		c := s.Clone().(*cluster.Service)
		switch m := &c.Spec.Mode; {
		case m.Replicated != nil:
			m.Replicated.Replicas = &n
			switch {
			case c.Scale == nil:
			case n == 0:
				c.Scale = nil
			default:
				a, _ := cluster.AutoscaleOf(&c.Spec)
				c.Scale.SetReplicas(min(max(n, a.Min), a.Max), w.leader.store.Now(), "scaled by hand")
			}
		case m.ReplicatedJob != nil:
			m.ReplicatedJob.TotalCompletions = &n
		default:
			return fmt.Errorf("scale can only be used with replicated or replicated-job mode")
		}

		w.startNextRun(c, s)
		w.writePlainUpdate(tx, c, s, transition.Forward)
		return nil
	})
}

// removeService deletes the service and its claims, as package control does. Its tasks are left to the planners.
func (w *world) removeService(id string) {
	w.update("service rm "+id, func(tx *store.Tx) error {
		s, ok := store.Get[*cluster.Service](tx.Snapshot, id)
		if !ok {
			return fmt.Errorf("no such service")
		}

		tx.Write(store.Delete(s))
		for c := range store.List[*cluster.Claim](tx.Snapshot) {
			if c.Owner == id && !strings.HasPrefix(c.ID, "addr/") { // the address planner releases VIPs
				tx.Write(store.Delete(c))
			}
		}

		return nil
	})
}

// injectFault gives a random node a fault, or clears one.
func (w *world) injectFault() {
	agents := w.sortedAgents()
	a := agents[w.rng.IntN(len(agents))]
	switch w.rng.IntN(7) {
	case 0:
		w.tracef("%s loses power", a.id)
		a.alive, a.connected = false, false
	case 1, 2:
		if a.alive {
			w.tracef("%s is cut off", a.id)
			a.connected = false
		}
	case 3:
		a.stallPercent = w.rng.IntN(95)
		w.tracef("%s is slow: %d%%", a.id, a.stallPercent)
	case 4:
		a.lossy = !a.lossy
		w.tracef("%s loses statuses: %v", a.id, a.lossy)
	default:
		w.reviveNode(a)
	}
}

// reviveNode reconnects a node. After a power loss its routes are gone and its containers count as failed.
func (w *world) reviveNode(a *agent) {
	if a.connected {
		return
	}

	w.tracef("%s is back (power was out: %v)", a.id, !a.alive)
	if !a.alive {
		for _, task := range a.tasks {
			if !cluster.Terminal(task.state) {
				task.state = swarm.TaskStateFailed
			}
		}

		a.routes = nil
	}

	a.alive = true
	a.connect()
}
