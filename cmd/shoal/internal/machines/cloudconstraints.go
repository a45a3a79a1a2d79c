package machines

import (
	"context"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/internal/cloud"
	"shoal.dev/shoal/internal/cluster"
)

// identityKeys are the keys of constraints that name a machine, rather than what it can do.
var identityKeys = []string{"node.hostname", "node.id", "node.ip"}

func listConstraints(s swarm.Service) []string {
	if p := s.Spec.TaskTemplate.Placement; p != nil {
		return p.Constraints
	}
	return nil
}

// inheritConstraints returns the label [cluster.LabelMeets] for a successor: what the old node's label has, and the
// services' constraints that name the old node. The services then stay as their Compose files have them.
func inheritConstraints(services []swarm.Service, old swarm.Node) string {
	inherited := strings.Split(old.Spec.Labels[cluster.LabelMeets], ",")
	for _, s := range services {
		for _, expression := range listConstraints(s) {
			c, _ := cluster.ParseConstraint(expression) // an invalid one has no key
			namesMachine := !c.Not && slices.Contains(identityKeys, strings.ToLower(c.Key))
			if namesMachine && c.Match(&cluster.Node{Node: old}) {
				inherited = append(inherited, c.Expression())
			}
		}
	}

	slices.Sort(inherited)
	return strings.Trim(strings.Join(slices.Compact(inherited), ","), ",")
}

// ListPinned implements [cloud.Swarm].
func (r *cloudRun) ListPinned(ctx context.Context, leaving []cloud.Node) ([]string, error) {
	services, err := r.listServices(ctx)
	return listPinned(services, r.swarm.nodes, leaving), err
}

func listPinned(services []swarm.Service, nodes []swarm.Node, leaving []cloud.Node) (names []string) {
	isLeaving := func(n swarm.Node) bool {
		return slices.ContainsFunc(leaving, func(l cloud.Node) bool { return l.ID == n.ID })
	}

	for _, s := range services {
		// A global service is meant to come and go with its nodes.
		mode := s.Spec.Mode.Replicated
		if mode == nil || (mode.Replicas != nil && *mode.Replicas == 0) {
			continue
		}

		matches := cluster.MatchConstraints(listConstraints(s))
		isUnsuitable := func(n swarm.Node) bool { return !matches(&cluster.Node{Node: n}) }
		suitable := slices.DeleteFunc(slices.Clone(nodes), isUnsuitable)
		if len(suitable) > 0 && len(slices.DeleteFunc(suitable, isLeaving)) == 0 {
			names = append(names, s.Spec.Name)
		}
	}
	return names
}
