package node

import (
	"context"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
)

// alertBackend implements [httpapi.Alerts].
type alertBackend struct {
	*control.Control
	node *localNode
}

func (b alertBackend) TestReceiver(ctx context.Context, ref string) (*cluster.ReceiverTest, error) {
	r, err := b.Receiver(ctx, ref)
	if err != nil {
		return nil, err
	}

	m := b.node.manager()
	if m == nil {
		return nil, errdefs.ErrUnavailable.WithMessage(control.NotManager)
	}

	return new(m.Sender().Test(ctx, r)), nil
}
