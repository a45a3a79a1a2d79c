package node

import (
	"context"
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/network/attach"
	"shoal.dev/shoal/internal/node/rpc"
)

// attachClient implements [attach.Swarm] over the agent's link to a manager.
type attachClient struct{ node *localNode }

func (c attachClient) call(ctx context.Context, r rpc.AttachRequest) (out rpc.AttachResponse, err error) {
	m := c.node.member.Load()
	switch {
	case m == nil && c.node.suspended.Load() != nil:
		return out, fmt.Errorf("the swarm of this node is locked: %w", attach.ErrNoManager)
	case m == nil:
		return out, errdefs.ErrNotFound.WithMessage("this node is not part of a swarm")
	}

	l := m.link.Load()
	if l == nil {
		return out, attach.ErrNoManager
	}

	select {
	case <-l.Done():
		return out, attach.ErrNoManager
	default:
	}

	err = rpc.Post(ctx, l.Client(), rpc.PathAttach, &r, &out)
	return out, err
}

func (c attachClient) Find(ctx context.Context, ref string) (*network.Inspect, error) {
	out, err := c.call(ctx, rpc.AttachRequest{Find: ref})
	if err == nil && out.Network == nil {
		err = fmt.Errorf("the manager's response has no network")
	}

	return out.Network, err
}

func (c attachClient) Attach(ctx context.Context, r cluster.AttachRequest) (*cluster.Attachment, error) {
	out, err := c.call(ctx, rpc.AttachRequest{Attach: &r})
	if err == nil && out.Attachment == nil {
		err = fmt.Errorf("the manager's response has no attachment")
	}

	return out.Attachment, err
}

func (c attachClient) Detach(ctx context.Context, taskIDs []string) error {
	_, err := c.call(ctx, rpc.AttachRequest{Detach: taskIDs})
	return err
}

// leaveNetworks disconnects standalone containers from swarm networks before the node leaves.
func (n *localNode) leaveNetworks(ctx context.Context) {
	for _, nw := range n.engine.LocalNetworks() {
		if nw.Scope != "swarm" {
			continue
		}

		for id := range nw.Containers {
			if c, err := n.engine.Inspect(ctx, id); err != nil || c.Config.Labels[labelTaskID] != "" {
				continue
			}

			if err := n.engine.Disconnect(ctx, nw.ID, id, true); err != nil {
				n.log.Warn("failed to disconnect a container from a swarm network",
					"container", id, "network", nw.Name, "error", err)
			}
		}
	}
}
