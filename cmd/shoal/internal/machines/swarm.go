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

// selectNodes returns the named nodes, or all without names.
func (s *swarmView) selectNodes(ctx context.Context, names []string) ([]swarm.Node, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	if err := s.refresh(ctx); err != nil || len(names) == 0 {
		return s.nodes, err
	}

	selected := map[string]bool{}
	for _, name := range names {
		result, err := s.api.NodeInspect(ctx, name, client.NodeInspectOptions{})
		if err != nil {
			return nil, err
		}

		selected[result.Node.ID] = true
	}

	return slices.DeleteFunc(slices.Clone(s.nodes), func(n swarm.Node) bool { return !selected[n.ID] }), nil
}

// restartOrder returns the nodes with the workers first, where a failure costs least. Then come the followers, the
// leader, so that there is one election, and the node with the ID last.
func restartOrder(nodes []swarm.Node, last string) []swarm.Node {
	rank := func(n swarm.Node) int {
		switch {
		case n.ManagerStatus == nil:
			return 0
		case last != "" && n.ID == last:
			return 3
		case !n.ManagerStatus.Leader:
			return 1
		}
		return 2
	}
	return slices.SortedStableFunc(slices.Values(nodes), func(a, b swarm.Node) int { return rank(a) - rank(b) })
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
