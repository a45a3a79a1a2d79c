package console

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func findService(r view.Reader, in *wire.Input) (target, error) {
	s, err := r.FindService(in.Target)
	if err != nil {
		return target{}, err
	}
	return target{
		id:        s.ID,
		name:      s.Spec.Name,
		stack:     s.Spec.Labels[cluster.LabelStack],
		isService: true,
	}, nil
}

// updateService reads the target's spec, edits it and writes it back. query has parameters of that route.
func (c *call) updateService(ctx context.Context, query string, edit func(*swarm.ServiceSpec) error) error {
	var s swarm.Service
	if err := c.api.do(ctx, http.MethodGet, "/services/"+c.target.id, nil, &s); err != nil {
		return err
	}
	if err := edit(&s.Spec); err != nil {
		return err
	}

	var resp swarm.ServiceUpdateResponse
	path := fmt.Sprintf("/services/%s/update?version=%d&%s", s.ID, s.Version.Index, query)
	err := c.api.do(ctx, http.MethodPost, path, s.Spec, &resp)
	c.warnings = append(c.warnings, resp.Warnings...)
	return err
}

func scaleService(ctx context.Context, c *call) (string, error) {
	if c.input.Replicas == nil {
		return "", invalidArgument("give the number of replicas for service %s", c.target.name)
	}

	err := c.updateService(ctx, "scaling=true", func(spec *swarm.ServiceSpec) error {
		if spec.Mode.Replicated == nil {
			return invalidArgument("service %s cannot be scaled: its mode is not replicated", spec.Name)
		}
		spec.Mode.Replicated.Replicas = c.input.Replicas
		return nil
	})
	return fmt.Sprintf("Scaling %s to %d", c.target.name, *c.input.Replicas), err
}

// restartService is an operation for a stack's service. Any other has no plan, and gets Docker's forced update.
func restartService(ctx context.Context, c *call) (_ string, err error) {
	if c.target.stack != "" {
		return operate(cluster.OperationRestart)(ctx, c)
	}

	c.action.apply = forceUpdate
	if c.isDryRun {
		c.plan, err = c.rehearse(ctx)
		return "", err
	}
	if err := c.confirm(ctx); err != nil {
		return "", err
	}
	return forceUpdate(ctx, c)
}

func forceUpdate(ctx context.Context, c *call) (string, error) {
	return "Restarting " + c.target.name, c.updateService(ctx, "", func(spec *swarm.ServiceSpec) error {
		if cluster.IsStopped(spec) {
			return invalidArgument("service %s has no replicas to restart: scale it instead", spec.Name)
		}
		spec.TaskTemplate.ForceUpdate++
		return nil
	})
}

func changeImage(ctx context.Context, c *call) (string, error) {
	image := strings.TrimSpace(c.input.Image)
	err := c.updateService(ctx, "", func(spec *swarm.ServiceSpec) error {
		spec.TaskTemplate.ContainerSpec.Image = image
		if spec.Labels[view.LabelImage] != "" { // or the next deploy would take its file's image for the running one
			spec.Labels[view.LabelImage] = image
		}
		return nil
	})
	return "Updating " + c.target.name + " to " + image, err
}

func rollBackService(ctx context.Context, c *call) (string, error) {
	keep := func(*swarm.ServiceSpec) error { return nil }
	return "Rolling back " + c.target.name, c.updateService(ctx, "rollback=previous", keep)
}

func runJob(ctx context.Context, c *call) (string, error) {
	err := c.api.do(ctx, http.MethodPost, shoalapi.PathServiceRun.For(c.target.id), nil, nil)
	return "Running " + c.target.name, err
}
