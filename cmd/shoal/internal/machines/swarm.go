package machines

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// swarmView is a swarm as one of its managers has described it.
type swarmView struct {
	api     client.APIClient
	context string       // the context that api belongs to, if any
	nodes   []swarm.Node // sorted by name
}

// refresh fetches the nodes.
func (s *swarmView) refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	list, err := s.api.NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return err
	}

	s.nodes = list.Items
	slices.SortStableFunc(s.nodes, func(a, b swarm.Node) int { return cmp.Compare(nodeName(a), nodeName(b)) })
	return nil
}

// node returns the node with this ID, or nil.
func (s *swarmView) node(id string) *swarm.Node {
	if i := slices.IndexFunc(s.nodes, func(n swarm.Node) bool { return n.ID == id }); i >= 0 {
		return &s.nodes[i]
	}

	return nil
}

func (s *swarmView) managers() []swarm.Node {
	return slices.DeleteFunc(slices.Clone(s.nodes), func(n swarm.Node) bool { return !isManager(n) })
}

func (s *swarmView) String() string {
	managers := strings.Join(nodeNames(s.managers()), ", ")
	if s.context != "" {
		return fmt.Sprintf("the swarm of context %q (managed by %s)", s.context, managers)
	}

	return "the swarm managed by " + managers
}

// checkReady refreshes the nodes, and returns nil if the one with this ID takes its full part in the swarm.
func (s *swarmView) checkReady(ctx context.Context, id string) error {
	if err := s.refresh(ctx); err != nil {
		return err
	}

	switch n := s.node(id); {
	case n == nil:
		return fmt.Errorf("the managers do not know node %s", id)
	case !isReady(*n):
		return fmt.Errorf("the state of node %s is %s", nodeName(*n), n.Status.State)
	case isManager(*n) && !isReachable(*n):
		return fmt.Errorf("the other managers cannot reach %s", nodeName(*n))
	}

	return nil
}

func isReady(n swarm.Node) bool   { return n.Status.State == swarm.NodeStateReady }
func isManager(n swarm.Node) bool { return n.Spec.Role == swarm.NodeRoleManager }

func isReachable(n swarm.Node) bool {
	return n.ManagerStatus != nil && n.ManagerStatus.Reachability == swarm.ReachabilityReachable
}

func nodeVersion(n swarm.Node) string { return printable(n.Description.Engine.EngineVersion) }

func nodeName(n swarm.Node) string { return printable(cmp.Or(n.Description.Hostname, n.ID)) }

func nodeNames(nodes []swarm.Node) []string {
	var names []string
	for _, n := range nodes {
		names = append(names, nodeName(n))
	}

	return names
}
