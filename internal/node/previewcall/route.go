package previewcall

import (
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// ChooseEdge returns the ID of the node to which a manager passes a call, at best its own. A call needs no login, so
// only a node with a task of that preview may send one.
func ChooseEdge(snap *store.Snapshot, stack, senderID, managerID string) (nodeID string, err error) {
	hasTask := false
	for t := range snap.TasksByNode(senderID) {
		hasTask = hasTask || t.Labels[cluster.LabelStack] == stack
	}
	if !hasTask || snap.Preview(stack) == nil {
		return "", errdefs.ErrPermissionDenied.WithMessage("node " + senderID + " has no task of that preview")
	}

	edge := snap.Edge()
	for n := range store.List[*cluster.Node](snap) {
		hasEdge := edge != nil && edge.Spec.Selects(n)
		takesCalls := n.Status.State == swarm.NodeStateReady
		if hasEdge && takesCalls && nodeID != managerID {
			nodeID = n.ID
		}
	}

	if nodeID == "" {
		return "", errdefs.ErrUnavailable.WithMessage("no ready node runs the edge")
	}
	return nodeID, nil
}
