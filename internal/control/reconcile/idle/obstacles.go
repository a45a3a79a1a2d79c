package idle

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/monitor/status"
)

// Only the edge can keep a request waiting and ask for a stack. So a service must not sleep if it has any other client.

// FindOwnObstacle returns why a service with the label must not sleep, whatever the rest of its stack is like, or "".
func FindOwnObstacle(snap *store.Snapshot, spec *swarm.ServiceSpec) string {
	if !cluster.MaySleep(spec) {
		return ""
	}
	if len(cluster.PortsOf(spec)) > 0 {
		return fmt.Sprintf("service %s publishes a port, and a connection to a port cannot wake it: "+
			"replace the port with a route (the label shoal.http)", spec.Name)
	}

	for _, attachment := range spec.TaskTemplate.Networks {
		name := attachment.Target
		network := findNetwork(snap, name)
		if network != nil {
			name = network.Spec.Name
		}

		// A network that does not exist yet is one that the deploy creates for the stack.
		isForeign := network != nil && network.Spec.Labels[cluster.LabelStack] != spec.Labels[cluster.LabelStack]
		if isForeign || name == "host" {
			return fmt.Sprintf("service %s is on network %s, which is not its stack's, and a connection from there "+
				"cannot wake it: remove it from that network", spec.Name, name)
		}
	}
	return ""
}

func findNetwork(snap *store.Snapshot, ref string) *cluster.Network {
	if network, ok := store.Get[*cluster.Network](snap, ref); ok {
		return network
	}
	network, _ := snap.NetworkByName(ref)
	return network
}

// FindObstacle returns why a stack with these specs, which are keyed by name, must not sleep, and what to do about it.
// It returns "" if the stack may sleep, or if none of its services has the label.
func FindObstacle(snap *store.Snapshot, stack string, specs map[string]swarm.ServiceSpec) string {
	hasSleeper, hasRoute := false, false
	for _, name := range slices.Sorted(maps.Keys(specs)) {
		svc := &cluster.Service{Service: swarm.Service{Spec: specs[name]}}
		if obstacle := FindOwnObstacle(snap, &svc.Spec); obstacle != "" {
			return obstacle
		}

		if cluster.MaySleep(&svc.Spec) {
			hasSleeper, hasRoute = true, hasRoute || svc.WantsEdge()
		} else if needed := findSleepingDependency(svc, specs); needed != "" {
			return fmt.Sprintf("service %s stays awake, and depends on %s: give both the label %s, or neither",
				name, needed, cluster.LabelSleepAfter)
		}
	}

	switch {
	case !hasSleeper:
		return ""
	case !hasRoute:
		return fmt.Sprintf("no service with the label %s has a route, so no request could wake the stack: "+
			"give that label to the service with the route too, or add a route with the label shoal.http", cluster.LabelSleepAfter)
	}
	return findGuest(snap, stack, specs)
}

// findSleepingDependency names a service that may sleep, and that svc needs all the time. A job or a migration needs
// none, since its run wakes the stack.
func findSleepingDependency(svc *cluster.Service, specs map[string]swarm.ServiceSpec) string {
	if cluster.IsJob(&svc.Spec) || isAwaited(svc.Spec.Name, specs) {
		return ""
	}

	donors := cluster.Donors(&svc.Spec.TaskTemplate)
	for _, name := range slices.Sorted(maps.Keys(specs)) {
		sharesNamespace := slices.Contains(donors, strings.TrimPrefix(name, stackOf(svc)+"_"))
		if cluster.MaySleep(new(specs[name])) && (svc.DependsOn(name) || sharesNamespace) {
			return name
		}
	}
	return ""
}

// isAwaited reports whether a service waits for the named one to complete.
func isAwaited(name string, specs map[string]swarm.ServiceSpec) bool {
	for _, spec := range specs {
		dependencies, _ := cluster.ParseDependencies(spec.Labels) // validated with the spec
		for _, d := range dependencies {
			if d.MustComplete() && slices.Contains(d.CandidateNames(spec.Labels), name) {
				return true
			}
		}
	}
	return false
}

// findGuest returns the obstacle if a service of another stack is on a network with one that may sleep. It does not
// name that service, which the reader may not see.
func findGuest(snap *store.Snapshot, stack string, specs map[string]swarm.ServiceSpec) string {
	networks := map[string]string{} // names by ID
	for _, spec := range specs {
		for _, attachment := range spec.TaskTemplate.Networks {
			if network := findNetwork(snap, attachment.Target); network != nil && cluster.MaySleep(&spec) {
				networks[network.ID] = network.Spec.Name
			}
		}
	}

	for other := range store.List[*cluster.Service](snap) {
		for _, attachment := range other.Spec.TaskTemplate.Networks {
			if name := networks[attachment.Target]; name != "" && stackOf(other) != stack {
				return "a service of another stack is on network " + name + ", and its connections cannot wake " +
					"this stack: remove it from that network"
			}
		}
	}
	return ""
}

// findLastingObstacle returns what keeps a deployed stack awake until a user changes something, or "".
func (b *planBuilder) findLastingObstacle(s stack) string {
	specs := map[string]swarm.ServiceSpec{}
	for _, svc := range b.snap.StackServices(s.name) {
		specs[svc.Spec.Name] = svc.Spec
	}
	if obstacle := FindObstacle(b.snap, s.name, specs); obstacle != "" {
		return obstacle
	}

	switch i := slices.IndexFunc(b.edges, isTooOld); {
	case len(b.edges) == 0:
		return "no node runs the edge, which would wake it: run 'shoal edge enable'"
	case i >= 0:
		return "the edge on " + b.edges[i].Description.Hostname + " is too old to wake it: upgrade that node"
	case !b.snap.ManagersSupport(cluster.Level7):
		return "a manager is too old to wake it: upgrade all managers"
	}

	for _, svc := range s.sleepers {
		for t := range b.snap.TasksByService(svc.ID) {
			if n, ok := b.snap.Node(t.NodeID); ok && t.WantsToRun() && isTooOld(n) {
				return "node " + n.Description.Hostname + " is too old to tell whether it is idle: upgrade that node"
			}
		}
	}
	return ""
}

// findPresentObstacle returns why a stack must not fall asleep now even if it is idle, or "".
func (b *planBuilder) findPresentObstacle(s stack) string {
	if cause := b.findWork(s); cause != "" {
		return "it is busy with " + string(cause)
	}
	if b.needsBackup(s) {
		return "it is busy with a backup"
	}

	running := 0
	for _, svc := range s.sleepers {
		// Sleep would end the alert of a service that is down, and would not fix it.
		standing := status.JudgeStanding(b.snap, svc, b.env.Now, status.ForPeople)
		if standing.Running < standing.Wanted || standing.IsUnreachable {
			return "service " + svc.Spec.Name + " is not up"
		}
		running += standing.Running
	}
	if running == 0 {
		return "its services are stopped"
	}

	if obstacle := b.findLastingObstacle(s); obstacle != "" {
		return obstacle
	}
	if t, obstacle := placement.FindDisplaced(b.snap, s.sleepers, b.env.Now); t != nil {
		return "task " + t.Name() + " could not start again: " + obstacle
	}
	return ""
}
