// Package preview derives the services of a preview from services that were written for production. It is pure.
//
// The manager applies [Derive] to each revision of a preview, and refuses any other write that [Narrow] would change.
// The client calls Derive too, because its builds and configs need the preview's host names.
// See docs/internals/design/git-and-previews.md.
package preview

import (
	"cmp"
	"maps"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// Bounds says how open a preview may be.
type Bounds struct {
	Preview *cluster.Preview
	// Egress is the widest egress list. If an admin has chosen it for previews, it may exceed a parent service's list.
	Egress         string
	IsEgressChosen bool
	// Parents holds the parent's services by the names of their counterparts. Only the manager knows them.
	Parents map[string]*swarm.ServiceSpec
	// Predecessors holds, for a service without a parent, the parent's services with an egress list that the
	// preview lacks. It gets all their limits, so a rename lifts none.
	Predecessors map[string][]*swarm.ServiceSpec
}

// Derived is the result of [Derive].
type Derived struct {
	Services []swarm.ServiceSpec
	// Lost names, by service, the settings that were removed or narrowed.
	Lost  map[string][]string
	Hosts Hosts
}

// Derive returns copies of the services as the preview runs them. Deriving these again changes nothing.
func Derive(b Bounds, services []swarm.ServiceSpec) Derived {
	out := Derived{Lost: map[string][]string{}}
	for _, s := range services {
		out.Services = append(out.Services, *cloneWithLabels(&s))
	}

	routePorts(out.Services)
	routes := planRoutes(b.Preview, out.Services)
	out.Hosts = routes.hosts

	for i := range out.Services {
		spec := &out.Services[i]
		routes.rewrite(spec)
		out.Hosts.replaceInContainer(spec.TaskTemplate.ContainerSpec)

		narrowed, lost := Narrow(b, spec)
		*spec = *narrowed
		out.Lost[spec.Name] = append(lost, turnOffAutomation(spec)...)
	}
	return out
}

// Narrow returns a copy of a service without what would make it more open than its parent or take production's room,
// and names what is lost by that.
func Narrow(b Bounds, written *swarm.ServiceSpec) (spec *swarm.ServiceSpec, lost []string) {
	spec = cloneWithLabels(written)
	if keepOneReplica(&spec.Mode) {
		lost = append(lost, "further replicas")
	}
	if len(cluster.PortsOf(spec)) > 0 {
		spec.EndpointSpec.Ports = nil
		lost = append(lost, "ports")
	}

	reserved := cluster.Reservations(&spec.TaskTemplate)
	if reserved.NanoCPUs != 0 || reserved.MemoryBytes != 0 || len(reserved.GenericResources) > 0 {
		spec.TaskTemplate.Resources.Reservations = nil
		lost = append(lost, "reservations")
	}

	lost = append(lost, removeLabels(spec, "autoscale", "canary")...)
	return spec, append(lost, narrowEgress(b, spec)...)
}

func cloneWithLabels(written *swarm.ServiceSpec) *swarm.ServiceSpec {
	spec := cluster.CloneSpec(written)
	if spec.Labels == nil {
		spec.Labels = map[string]string{}
	}
	return spec
}

// keepOneReplica limits a service to one task at a time, and reports whether that has changed it.
func keepOneReplica(mode *swarm.ServiceMode) bool {
	isSeveral := func(count *uint64) bool { return count != nil && *count > 1 }
	switch job := mode.ReplicatedJob; {
	case mode.Global != nil, mode.Replicated != nil && isSeveral(mode.Replicated.Replicas):
		*mode = swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: new(uint64(1))}}
	case job != nil && isSeveral(job.MaxConcurrent):
		job.TotalCompletions = cmp.Or(job.TotalCompletions, job.MaxConcurrent)
		job.MaxConcurrent = new(uint64(1))
	default:
		return false
	}
	return true
}

// turnOffAutomation removes the settings that only production needs, and names them.
func turnOffAutomation(spec *swarm.ServiceSpec) (lost []string) {
	if cluster.Scheduled(spec) && spec.Labels[cluster.LabelSuspend] != "true" {
		spec.Labels[cluster.LabelSuspend] = "true"
		lost = append(lost, "schedule")
	}

	spec.TaskTemplate.LogDriver = nil
	spec.Labels[cluster.LabelAlert] = "off"
	return append(lost, removeLabels(spec, "balancer", "dns", "image", "logs", "publish", "shared")...)
}

// removeLabels removes the labels shoal.FAMILY and all labels below them, and returns those that the service has used.
func removeLabels(spec *swarm.ServiceSpec, families ...string) (used []string) {
	for _, family := range families {
		family = "shoal." + family
		before := len(spec.Labels)
		maps.DeleteFunc(spec.Labels, func(key, _ string) bool { return strings.HasPrefix(key+".", family+".") })
		if len(spec.Labels) < before {
			used = append(used, family)
		}
	}
	return used
}

// firstToBeKilled is the highest oom_score_adj.
const firstToBeKilled = 1000

// ForNode returns a copy of a preview's task as its node should run it.
func ForNode(p *cluster.Preview, stored *cluster.Task) *cluster.Task {
	t := cluster.ShallowCopy(stored)
	t.Mark = p.Mark

	isScrub := t.Labels[cluster.LabelStack] != p.ID
	if p.Domain != "" && !isScrub {
		t.PreviewHosts = p.HostSuffix()
	}

	// A node that runs out of memory must kill a preview, and not production's database.
	if c := t.Spec.ContainerSpec; c != nil {
		t.Spec.ContainerSpec = new(*c)
		t.Spec.ContainerSpec.OomScoreAdj = firstToBeKilled
	}
	return t
}
