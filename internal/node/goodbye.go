package node

import (
	"context"
	"errors"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/dispatch/protocol"
	"shoal.dev/shoal/internal/link"
)

const (
	// goodbyeTimeout bounds how long a node that leaves tries to say so; the managers miss its heartbeats then.
	goodbyeTimeout = 2 * time.Second
	// killsTogether is how many containers are killed at a time.
	killsTogether = 8
)

// sayGoodbye ends the node's tasks and tells the managers that it is gone, so that they replace them at once. The agent has
// ended. Without an answer the managers find out by themselves, so an error ends nothing.
func (m *member) sayGoodbye(ctx context.Context, n *Node) error {
	// In this order: what is replaced must not run here as well.
	if err := n.killTasks(ctx); err != nil {
		return err
	}

	var addrs []string
	for _, p := range m.st.Managers {
		if p.NodeID != m.st.NodeID {
			addrs = append(addrs, p.Addr)
		}
	}

	if len(addrs) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, goodbyeTimeout)
	defer cancel()
	l, err := firstOf(ctx, addrs, func(ctx context.Context, addr string) (*link.Link, error) {
		return link.Dial(ctx, addr, link.DialConfig{Identity: m.identity, Dial: n.machine.Dial, Log: n.log})
	})
	if err != nil {
		return err
	}

	return errors.Join(protocol.Post(ctx, l, protocol.PathGoodbye, struct{}{}), l.Close())
}

// killTasks kills the containers of tasks.
func (n *Node) killTasks(ctx context.Context) error {
	list, err := n.engine.List(ctx, listTasks)
	if err != nil {
		return err
	}

	var group errgroup.Group
	group.SetLimit(killsTogether)
	for _, c := range list {
		if c.State != container.StateRunning {
			continue
		}

		group.Go(func() error {
			err := n.engine.Kill(ctx, c.ID, "SIGKILL")
			if errdefs.IsConflict(err) || errdefs.IsNotFound(err) {
				return nil // it has ended
			}

			return err
		})
	}

	return group.Wait()
}
