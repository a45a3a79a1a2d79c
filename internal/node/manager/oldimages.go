package manager

import (
	"net/http"
	"regexp"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
)

var digestPattern = regexp.MustCompile(`sha256:[0-9a-f]{64}`)

// handleOldImages serves [rpc.PathOldImages] to a node's disk cleanup.
func (m *Manager) handleOldImages(w http.ResponseWriter, r *http.Request) {
	peer, _ := link.PeerFrom(r.Context())
	snap := m.store.Snapshot()
	if _, ok := store.Get[*cluster.Node](snap, peer.NodeID); !ok {
		rpc.Respond(w, nil, errdefs.ErrPermissionDenied.WithMessage("node "+peer.NodeID+" is not part of the swarm"))
		return
	}

	var ids []string
	if rpc.ReadRequest(w, r, &ids) {
		named := findNamedImages(snap, peer.NodeID)
		rpc.Respond(w, slices.DeleteFunc(ids, func(id string) bool { return named[id] }), nil)
	}
}

// findNamedImages returns the digests that a node may need for a task, a rollout or a rollback.
func findNamedImages(snap *store.Snapshot, nodeID string) map[string]bool {
	named := map[string]bool{}
	addSpec := func(t *swarm.TaskSpec) {
		for ref := range cluster.ImageRefs(t) {
			named[digestPattern.FindString(ref)] = true
		}
	}

	for img := range store.List[*cluster.Image](snap) {
		named[img.ID] = true
	}
	for t := range snap.TasksByNode(nodeID) {
		addSpec(&t.Spec)
	}
	for svc := range store.List[*cluster.Service](snap) {
		addSpec(&svc.Spec.TaskTemplate)
		if svc.PreviousSpec != nil {
			addSpec(&svc.PreviousSpec.TaskTemplate)
		}
	}
	for stack := range store.List[*cluster.Stack](snap) {
		for spec := range stack.Specs() {
			addSpec(&spec.TaskTemplate)
		}
	}

	// Searching a revision's text is faster than decoding it, and cannot fail.
	for c := range store.List[*cluster.Config](snap) {
		if cluster.RevisionNumber(&c.Spec) > 0 {
			for _, digest := range digestPattern.FindAll(c.Spec.Data, -1) {
				named[string(digest)] = true
			}
		}
	}

	return named
}
