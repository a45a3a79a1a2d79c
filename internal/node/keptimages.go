package node

import (
	"context"
	"errors"
	"net/http"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
)

// describeImage returns what this node has stored of an image.
func (n *localNode) describeImage(ctx context.Context, ref string) (*engine.StoredImage, error) {
	if n.machine.Kept == nil {
		return nil, errdefs.ErrNotFound
	}
	return n.machine.Kept.DescribeImage(ctx, ref)
}

// handleDescribeImage serves [rpc.PathDescribeImage] to a manager.
func (n *localNode) handleDescribeImage(w http.ResponseWriter, r *http.Request) {
	if p, _ := link.PeerFrom(r.Context()); !n.isManagerPeer(p) {
		rpc.Respond(w, nil, errdefs.ErrPermissionDenied.WithMessage("only managers may ask for a node's images"))
		return
	}

	var ref string
	if rpc.ReadRequest(w, r, &ref) {
		stored, err := n.describeImage(r.Context(), ref)
		rpc.Respond(w, stored, err)
	}
}

// fetchBlobs is the [engine.FetchFunc] that asks other nodes.
func (n *localNode) fetchBlobs(ctx context.Context, img engine.ImageContent) error {
	if n.machine.Sharing == nil {
		return errdefs.ErrNotImplemented.WithMessage("this node cannot fetch " + img.Ref)
	}
	return n.machine.Sharing.FetchBlobs(ctx, img)
}

// adoptImages turns the images that the node has kept for a swarm into ordinary ones.
func (n *localNode) adoptImages(ctx context.Context) error {
	if n.machine.Kept == nil {
		return nil
	}

	ids, err := n.machine.Kept.KeptImageIDs(ctx)
	for _, id := range ids {
		err = errors.Join(err, n.machine.Kept.AdoptImage(ctx, id))
	}
	return err
}
