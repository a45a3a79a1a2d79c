package node

import (
	"context"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/stacks"
	"shoal.dev/shoal/internal/control/visible"
)

// followBackend implements [httpapi.Follows].
type followBackend struct {
	*stacks.Controller
	node *localNode
}

// Following reads the output after the record, so that it is whole for a deploy that has ended.
func (b followBackend) Following(ctx context.Context, stack string) (*shoalapi.Following, error) {
	f, err := b.Controller.Following(ctx, stack)
	if m := b.node.manager(); err == nil && m != nil && visible.To(ctx).SeesValues(stack) {
		f.Output = m.Follower().Output(stack)
	}
	return f, err
}
