package console

import (
	"context"
	"fmt"
	"net/http"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func findNode(r view.Reader, in *wire.Input) (target, error) {
	n, err := r.FindNode(in.Target)
	if err != nil {
		return target{}, err
	}
	return target{id: n.ID, name: n.Description.Hostname}, nil
}

func (c *call) updateNode(ctx context.Context, edit func(*swarm.NodeSpec)) error {
	var n swarm.Node
	if err := c.api.do(ctx, http.MethodGet, "/nodes/"+c.target.id, nil, &n); err != nil {
		return err
	}

	edit(&n.Spec)
	path := fmt.Sprintf("/nodes/%s/update?version=%d", n.ID, n.Version.Index)
	return c.api.do(ctx, http.MethodPost, path, n.Spec, nil)
}

func drainNode(ctx context.Context, c *call) (string, error) {
	err := c.updateNode(ctx, func(spec *swarm.NodeSpec) { spec.Availability = swarm.NodeAvailabilityDrain })
	return "Draining " + c.target.name, err
}

func activateNode(ctx context.Context, c *call) (string, error) {
	err := c.updateNode(ctx, func(spec *swarm.NodeSpec) { spec.Availability = swarm.NodeAvailabilityActive })

	n, _ := store.Get[*cluster.Node](c.base.Records, c.target.id)
	message := c.target.name + " accepts tasks again"
	switch {
	case n == nil:
		return message, err
	case n.Status.State != swarm.NodeStateReady || n.IsStopped():
		message = c.target.name + " is not reachable, and accepts tasks only once it is back"
	case n.DiskFull > 0:
		message = c.target.name + " has a full disk, and accepts tasks only once it has room"
	default:
		return message, err
	}

	c.warnings = append(c.warnings, message)
	return message, err
}

func labelNode(ctx context.Context, c *call) (string, error) {
	err := c.updateNode(ctx, func(spec *swarm.NodeSpec) { spec.Labels = c.input.Labels })
	return "Saved the labels of " + c.target.name, err
}
