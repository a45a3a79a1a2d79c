package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/link/protocol"
)

// maxPullFailure limits the characters of a pull's error, which quotes the registry and must fit into a response.
const maxPullFailure = 2000

// describeImage returns what this node has stored of an image.
func (n *localNode) describeImage(ctx context.Context, ref string) (*engine.StoredImage, error) {
	if n.machine.Kept == nil {
		return nil, errdefs.ErrNotFound
	}
	return n.machine.Kept.DescribeImage(ctx, ref)
}

// pullImage pulls an image for a rollout, unless this node has it. It returns an error only if the node cannot try.
func (n *localNode) pullImage(ctx context.Context, image protocol.Image) (control.PullResult, error) {
	m := n.member.Load()
	if m == nil || m.agent.Load() == nil {
		return control.PullResult{}, errdefs.ErrUnavailable.WithMessage("the node is starting or leaving the swarm")
	}

	err := m.agent.Load().FetchImage(ctx, image)
	isInterrupted := ctx.Err() != nil || errdefs.IsCanceled(err) // as by the daemon's shutdown
	if err == nil || isInterrupted {
		return control.PullResult{}, err
	}
	return control.PullResult{Failure: fmt.Sprintf("%.*s", maxPullFailure, err), IsAbsent: errdefs.IsNotFound(err)}, nil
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
