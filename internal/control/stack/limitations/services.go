package limitations

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/datasafety"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/monitor/status"
	"shoal.dev/shoal/internal/volume/homes"
)

// checkRequests finds what lets requests to a server fail in a good release. A cause that keeps Shoal from checking the
// ports also lets a release with a wrong port go live.
func (v *survey) checkRequests(s *cluster.Service) {
	spec, name := &s.Spec, s.Spec.Name
	hasCheck := cluster.HasHealthCheck(&s.Spec)
	withoutPortCheck := []shoalapi.Promise{zeroDowntime, autoRollback}
	if hasCheck {
		withoutPortCheck = withoutPortCheck[:1]
	}

	if cluster.UsesNetwork(&spec.TaskTemplate, cluster.HostNetwork) {
		v.add(causeHostNetwork, name, withoutPortCheck...)
		return
	}

	// The task that owns the network namespace goes on running, so nothing waits while this service has none.
	if lenderName := spec.TaskTemplate.ContainerSpec.Labels[cluster.LabelNetworkOf]; lenderName != "" {
		lender, exists := v.after.StackService(v.stack, v.stack+"_"+lenderName)
		if exists && (hasPublicEndpoint(lender) || v.isDependedOn[lender.Spec.Name]) {
			v.add(causeSharedNetwork, name, withoutPortCheck...)
		}
		return
	}

	if !hasPublicEndpoint(s) && !v.isDependedOn[name] {
		return
	}

	switch {
	case hasCheck:
	case !cluster.WaitsForPorts(spec.Labels):
		v.add(causeUncheckedPort, name, withoutPortCheck...)
	case !cluster.IsComposeMode(spec.Labels):
		v.add(causeSwarmMode, name, zeroDowntime, autoRollback)
	}

	if len(cluster.HostPorts(spec.EndpointSpec)) > 0 {
		v.add(causeHostPort, name, zeroDowntime)
	}

	// The edge and host-mode ports do not use the service's name.
	if e := spec.EndpointSpec; e != nil && e.Mode == swarm.ResolutionModeDNSRR && v.isDependedOn[name] {
		v.add(causeDNSRR, name, zeroDowntime)
	}

	if v.movesPort(s) {
		v.add(causeMovedPort, name, zeroDowntime)
	}

	if v.leavesCallers(s) {
		v.add(causeMovedNetwork, name, zeroDowntime)
	}

	if v.hasGap(s) {
		v.checkGap(s)
	}
}

// movesPort reports whether a release replaces a server's tasks, and points a route or a published port at a port that
// the present ones lack. Old and new tasks share those settings.
func (v *survey) movesPort(s *cluster.Service) bool {
	old, exists := v.before.StackService(v.stack, s.Spec.Name)
	if !exists || cluster.SameTasks(&old.Spec, &s.Spec) {
		return false
	}

	return slices.ContainsFunc(slices.Collect(v.before.TasksByService(old.ID)), func(t *cluster.Task) bool {
		servesNow := t.TakesConnections() && t.CheckPorts(cluster.RoutedPorts(&old.Spec), nil) == nil
		targets := cluster.TargetsToKeepServing(&old.Spec, &s.Spec, t)
		return servesNow && t.CheckPorts(cluster.RoutedPorts(&s.Spec), targets) != nil
	})
}

// leavesCallers reports whether a release moves a server to networks that another server joins only later. The running
// tasks of that server cannot reach s in between.
func (v *survey) leavesCallers(s *cluster.Service) bool {
	old, exists := v.before.StackService(v.stack, s.Spec.Name)
	if !exists {
		return false
	}

	return slices.ContainsFunc(v.servers, func(caller *cluster.Service) bool {
		oldCaller, exists := v.before.StackService(v.stack, caller.Spec.Name)
		if !exists || !shareNetwork(old, oldCaller) || !shareNetwork(s, caller) || shareNetwork(s, oldCaller) {
			return false
		}

		// s and its dependencies have moved by then.
		movedFirst := control.StackSpecs(v.after, v.stack).WithDependencies(s.Spec.Name)
		isRunning := func(t *cluster.Task) bool { return status.IsRunning(v.before, t) }
		return !slices.Contains(movedFirst, caller.Spec.Name) &&
			slices.ContainsFunc(slices.Collect(v.before.TasksByService(oldCaller.ID)), isRunning)
	})
}

// checkEarlyRemovals finds the listening services that a release removes to free their volumes, as when a database is
// renamed. No call waits for a name that is gone.
func (v *survey) checkEarlyRemovals() {
	for _, removed := range v.before.StackServices(v.stack) {
		if _, stays := v.after.StackService(v.stack, removed.Spec.Name); stays || !v.hasListened(removed) {
			continue
		}

		takesVolume := func(s *cluster.Service) bool {
			var old *swarm.ServiceSpec
			if known, exists := v.before.StackService(v.stack, s.Spec.Name); exists {
				old = &known.Spec
			}
			return rollout.TakesVolume(old, &s.Spec, &removed.Spec)
		}
		hasCaller := slices.ContainsFunc(v.servers, func(s *cluster.Service) bool { return !takesVolume(s) })
		if hasCaller && slices.ContainsFunc(v.servers, takesVolume) {
			v.add(causeMovedVolume, removed.Spec.Name, zeroDowntime)
		}
	}
}

func shareNetwork(a, b *cluster.Service) bool {
	return slices.ContainsFunc(cluster.SwarmNetworkIDs(&a.Spec.TaskTemplate), func(id string) bool {
		return cluster.UsesNetwork(&b.Spec.TaskTemplate, id)
	})
}

// checkSharedFiles finds a migration whose task brings a release's files into a seeded volume of a server. A program
// that reads its code at each request then runs the new code on the old schema.
func (v *survey) checkSharedFiles(s *cluster.Service, awaited map[string]bool) {
	for _, m := range s.Spec.TaskTemplate.ContainerSpec.Mounts {
		seedsIt := func(other *cluster.Service) bool {
			return awaited[other.Spec.Name] &&
				datasafety.SharesDelivery(&other.Spec.TaskTemplate, &s.Spec.TaskTemplate, m.Source)
		}
		if slices.ContainsFunc(v.services, seedsIt) {
			v.add(causeEarlyFiles, s.Spec.Name, zeroDowntime)
		}
	}
}

// checkGap finds what does not wait while a server has no task.
func (v *survey) checkGap(s *cluster.Service) {
	spec, name := &s.Spec, s.Spec.Name
	switch _, hasLabel := spec.Labels[cluster.LabelQueueTimeout]; {
	case cluster.QueueTimeout(spec) > 0:
		// Other services wait only until the task listens, however long its health check takes.
		isChecked := hasPublicEndpoint(s) && cluster.HasHealthCheck(&s.Spec)
		check := spec.TaskTemplate.ContainerSpec.Healthcheck
		if isChecked && !hasLabel && check.StartPeriod > cluster.QueueTimeout(spec) {
			v.add(causeSlowStart, name, zeroDowntime)
		}
	case hasLabel:
		v.add(causeQueueOff, name, zeroDowntime)
	default:
		v.add(causeSwarmMode, name, zeroDowntime)
	}

	isDatagramPort := func(p swarm.PortConfig) bool { return cmp.Or(p.Protocol, "tcp") != "tcp" }
	switch {
	case !slices.ContainsFunc(cluster.PortsOf(spec), isDatagramPort):
	case cluster.WritesData(&spec.TaskTemplate), cluster.HasFixedAddress(&spec.TaskTemplate):
		v.add(causeUDPWithData, name, zeroDowntime)
	default:
		v.add(causeUDP, name, zeroDowntime)
	}
}

// hasGap reports whether an update leaves a server without a ready task for a while.
func (v *survey) hasGap(s *cluster.Service) bool {
	next := homes.NextTask(s, 1)
	isExclusive := len(homes.Contested(v.after, s, next, next)) > 0
	if cluster.UpdateOrderOf(&s.Spec) == swarm.UpdateOrderStartFirst && !isExclusive {
		return false
	}

	// A global service may be left with one node.
	atOnce := cmp.Or(s.Spec.UpdateConfig, &swarm.UpdateConfig{Parallelism: 1}).Parallelism
	return s.Spec.Mode.Replicated == nil || atOnce == 0 || atOnce >= s.Replicas()
}

func hasPublicEndpoint(s *cluster.Service) bool {
	return s.WantsEdge() || len(cluster.PortsOf(&s.Spec)) > 0
}

// hasListened reports whether a task of the service has had a listener. Ended tasks count, or a plan during an outage
// would differ from the one before.
func (v *survey) hasListened(s *cluster.Service) bool {
	return slices.ContainsFunc(slices.Collect(v.before.TasksByService(s.ID)), (*cluster.Task).HasListener)
}

// checkRollback finds what keeps a server's failed release from going back, apart from its data's lack of a checkpoint.
func (v *survey) checkRollback(s *cluster.Service) {
	spec, name := &s.Spec, s.Spec.Name
	action := cmp.Or(spec.UpdateConfig, &swarm.UpdateConfig{}).FailureAction
	switch {
	case cluster.RollsBackByDefault(spec), action == swarm.UpdateFailureActionRollback:
	case cluster.IsComposeMode(spec.Labels):
		v.add(causeFailureAction, name, autoRollback)
	default:
		v.add(causeSwarmMode, name, autoRollback)
	}

	// Only its first run tells a seed from a worker, and until then it has no release to go back to.
	_, exists := v.before.StackService(v.stack, name)
	isUntried := !exists && mayBeSeed(s) && !v.isDependedOn[name]
	if isUntried || !datasafety.MayStay(s) {
		return
	}
	if why := datasafety.PredictStartCopyObstacle(v.after, s, v.servers); why.Singular != "" {
		v.add(causeRewrittenFiles, name, autoRollback)
		v.obstacles[name] = why
	}
}
