package idle

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/monitor/status"
)

// The edge keeps a request waiting and asks for its stack, and a node does the same for a connection on an overlay
// network. A service must not sleep if it has any other client.

// FindOwnObstacle returns why a service with the label must not sleep, whatever the rest of its stack is like, or "".
func FindOwnObstacle(spec *swarm.ServiceSpec) string {
	switch {
	case !cluster.MaySleep(spec):
	case len(cluster.PortsOf(spec)) > 0:
		return fmt.Sprintf("service %s publishes a port, and a connection to a port cannot wake it: "+
			"replace the port with a route (the label shoal.http)", spec.Name)
	case cluster.UsesNetwork(&spec.TaskTemplate, cluster.HostNetwork):
		return fmt.Sprintf("service %s is on network host, and a connection from there cannot wake it: "+
			"remove it from that network", spec.Name)
	}
	return ""
}

// FindObstacle returns why a stack with these specs, which are keyed by name, must not sleep, and what to do about it.
// It returns "" if the stack may sleep, or if none of its services has the label.
func FindObstacle(specs map[string]swarm.ServiceSpec) string {
	hasSleeper, canWake := false, false
	for _, name := range slices.Sorted(maps.Keys(specs)) {
		svc := &cluster.Service{Service: swarm.Service{Spec: specs[name]}}
		if obstacle := FindOwnObstacle(&svc.Spec); obstacle != "" {
			return obstacle
		}

		if cluster.MaySleep(&svc.Spec) {
			hasSleeper, canWake = true, canWake || svc.WantsEdge()
			continue
		}
		if cluster.IsJob(&svc.Spec) || isAwaited(name, specs) { // its run wakes the stack
			continue
		}

		if awake, sleeper := findSharedNamespace(svc, specs); sleeper != "" {
			return fmt.Sprintf("service %s stays awake, and shares a namespace with %s: "+
				"give both the label %s, or neither", awake, sleeper, cluster.LabelSleepAfter)
		}
		canWake = canWake || findSleeper(specs, svc.DependsOn) != ""
	}

	// A worker that nobody calls would sleep for ever.
	if hasSleeper && !canWake {
		return fmt.Sprintf("no service with the label %s has a route, so no request could wake the stack: "+
			"give that label to the service with the route too, add a route with the label shoal.http, or name the "+
			"service in the depends_on of a client that stays awake", cluster.LabelSleepAfter)
	}
	return ""
}

// findSharedNamespace returns two services in one namespace, of which only the second may sleep, if svc needs that one.
// No rule would see the connections to it. svc stays awake.
func findSharedNamespace(svc *cluster.Service, specs map[string]swarm.ServiceSpec) (awake, sleeper string) {
	prefix := stackOf(svc) + "_"
	donors := cluster.Donors(&svc.Spec.TaskTemplate)
	isDonor := func(name string) bool { return slices.Contains(donors, strings.TrimPrefix(name, prefix)) }
	if donor := findSleeper(specs, isDonor); donor != "" {
		return svc.Spec.Name, donor
	}

	sleeper = findSleeper(specs, func(name string) bool {
		container := cmp.Or(specs[name].TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
		donor, exists := specs[prefix+container.Labels[cluster.LabelNetworkOf]]
		awake = donor.Name
		return exists && !cluster.MaySleep(&donor) && svc.DependsOn(name)
	})
	return awake, sleeper
}

// findSharedMount returns the obstacle if a service that stays awake mounts what a sleeper writes to, or "". It may be
// calling the sleeper through a Unix socket there, which no rule would see. That is only a doubt, so it refuses no
// deploy.
func findSharedMount(specs map[string]swarm.ServiceSpec) string {
	for _, name := range slices.Sorted(maps.Keys(specs)) {
		spec := specs[name]
		if cluster.MaySleep(&spec) || cluster.IsJob(&spec) || isAwaited(name, specs) {
			continue
		}

		sleeper := findSleeper(specs, func(other string) bool { return writesToMountOf(specs[other], spec) })
		if sleeper != "" {
			return fmt.Sprintf("service %s stays awake, and may call %s through a socket in a mount that they share: "+
				"give both the label %s", name, sleeper, cluster.LabelSleepAfter)
		}
	}
	return ""
}

func writesToMountOf(writer, other swarm.ServiceSpec) bool {
	listMounts := func(spec swarm.ServiceSpec) []mount.Mount {
		return cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts
	}

	// One host path may lie within the other. The name of a volume has no slash, and so matches only itself.
	isWithin := func(inner, outer string) bool {
		return strings.HasPrefix(path.Clean(inner)+"/", path.Clean(outer)+"/")
	}
	for _, written := range listMounts(writer) {
		overlaps := func(m mount.Mount) bool {
			return m.Source != "" && (isWithin(m.Source, written.Source) || isWithin(written.Source, m.Source))
		}
		if !written.ReadOnly && written.Source != "" && slices.ContainsFunc(listMounts(other), overlaps) {
			return true
		}
	}
	return false
}

// findSleeper returns the first name that matches among those of the services that may sleep, or "".
func findSleeper(specs map[string]swarm.ServiceSpec, matches func(name string) bool) string {
	for _, name := range slices.Sorted(maps.Keys(specs)) {
		if cluster.MaySleep(new(specs[name])) && matches(name) {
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

// findLastingObstacle returns what keeps a deployed stack awake until a user changes something, or "".
func (b *planBuilder) findLastingObstacle(s stack) string {
	specs := map[string]swarm.ServiceSpec{}
	for _, svc := range b.snap.StackServices(s.name) {
		specs[svc.Spec.Name] = svc.Spec
	}
	if obstacle := cmp.Or(FindObstacle(specs), findSharedMount(specs)); obstacle != "" {
		return obstacle
	}

	if s.hasRoute() && len(b.edges) == 0 {
		return "no node runs the edge, which would wake it: run 'shoal edge enable'"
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
		if b.runsEarlierVersion(svc) {
			return "service " + svc.Spec.Name + " still runs an earlier version, which would not wake again"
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

// runsEarlierVersion reports whether a task of the service runs another template than its replacement would, as after
// a paused update. Sleep would replace the last good task by one of the version that has failed.
func (b *planBuilder) runsEarlierVersion(svc *cluster.Service) bool {
	inForce, _ := svc.InForce()
	for t := range b.snap.TasksByService(svc.ID) {
		if !t.IsSide() && isUnfinished(t) && !t.MatchesService(inForce) {
			return true
		}
	}
	return false
}
