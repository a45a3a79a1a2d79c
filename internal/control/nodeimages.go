package control

import (
	"cmp"
	"context"
	"sync/atomic"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/volume/homes"
)

// maxImageQueries limits the nodes that are asked for one image at a time.
const maxImageQueries = 32

// PullImageFunc has a node pull an image, unless it has it. An error means that the node has not answered.
type PullImageFunc func(ctx context.Context, nodeID string, image protocol.Image) (PullResult, error)

// PullResult is a node's answer to a [PullImageFunc]. Nodes of different versions exchange it.
type PullResult struct {
	// Failure is empty if the node has the image now.
	Failure string `json:",omitempty"`
	// IsAbsent means that the registry has answered that it does not serve the image, so a retry is pointless.
	IsAbsent bool `json:",omitempty"`
}

// EligibleNodes returns the ready and active nodes that meet the constraints and platforms of a spec.
func EligibleNodes(snap *store.Snapshot, spec *swarm.ServiceSpec) (nodes []*cluster.Node) {
	service := &cluster.Service{Service: swarm.Service{Spec: *spec}}
	for n := range store.List[*cluster.Node](snap) {
		isAvailable := n.Status.State == swarm.NodeStateReady && n.Spec.Availability == swarm.NodeAvailabilityActive
		if isAvailable && homes.Suits(n, service) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// FindImageOnAny returns an image as the first node to answer has stored it, or nil if none of the nodes has it.
func (m *Manager) FindImageOnAny(ctx context.Context, nodes []*cluster.Node, ref string) *engine.StoredImage {
	ctx, cancel := context.WithTimeout(ctx, describeImageTimeout)
	defer cancel()

	var found atomic.Pointer[engine.StoredImage]
	var asking errgroup.Group
	asking.SetLimit(maxImageQueries)
	for _, n := range nodes {
		if ctx.Err() != nil {
			break
		}

		asking.Go(func() error {
			if stored, err := m.findImageOn(ctx, n, ref); err == nil {
				found.CompareAndSwap(nil, stored)
				cancel()
			}
			return nil
		})
	}
	_ = asking.Wait() // none returns an error

	return found.Load()
}

// ImageWithCredentials returns an image of a pending change with the credentials that its tasks will get; see
// storeCredentials.
func ImageWithCredentials(snap *store.Snapshot, c *cluster.ServiceChange, ref string) protocol.Image {
	own, _ := snap.EncodedLogins(c.ID, ref)
	old, exists := store.Get[*cluster.Service](snap, c.ID)
	if own == "" && exists && cluster.Registry(currentImage(old)) == cluster.Registry(ref) {
		own, _ = snap.EncodedLogins(c.ID, currentImage(old))
	}
	if cluster.Registry(cluster.ImageOf(c.Spec)) == cluster.Registry(ref) {
		own = cmp.Or(c.Login, own)
	}

	ofSwarm := ""
	if login, ok := snap.RegistryLoginFor(c.Spec.Labels[cluster.LabelStack], ref); ok {
		ofSwarm = login.EncodedAuth()
	}
	return protocol.Image{Ref: ref, Service: c.ID}.WithLogins(own, ofSwarm)
}
