package console

import (
	"context"
	"fmt"
	"net/http"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/api/console/wire"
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
	return c.target.name + " accepts tasks again", err
}

func labelNode(ctx context.Context, c *call) (string, error) {
	err := c.updateNode(ctx, func(spec *swarm.NodeSpec) { spec.Labels = c.input.Labels })
	return "Saved the labels of " + c.target.name, err
}
