package node

import (
	"context"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/node/follow"
)

// followBackend implements [httpapi.Follows] and [httpapi.FollowLogs].
type followBackend struct {
	*stack.Controller
	node *localNode
}

// Following reads the output after the record, so that it is whole for a deploy that has ended.
func (b followBackend) Following(ctx context.Context, stackName string) (*shoalapi.Following, error) {
	f, err := b.Controller.Following(ctx, stackName)
	if m := b.node.manager(); err == nil && m != nil && visible.To(ctx).SeesValues(stackName) {
		f.Output = m.Follower().Output(stackName)
	}
	return f, err
}

// FollowLog returns an attempt's log from whichever manager has it.
func (b followBackend) FollowLog(ctx context.Context, stackName, id string, offset int) (*shoalapi.FollowLog, error) {
	attempt, err := b.FindAttempt(ctx, stackName, id)
	if err != nil {
		return nil, err
	}

	m := b.node.manager()
	if m == nil {
		return nil, errdefs.ErrUnavailable.WithMessage("this node is no longer a manager")
	}

	part, err := m.FollowLogs().Read(ctx, follow.LogRequest{Attempt: attempt.ID, Offset: offset})
	if err != nil {
		return nil, errdefs.ErrNotFound.WithMessage("no reachable manager has this log of commit " +
			attempt.Result.Commit.ShortID() + ", which was written on node " + attempt.NodeID)
	}
	return &part, nil
}
