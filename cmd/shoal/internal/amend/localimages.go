package amend

import (
	"context"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/images"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func (c settingsClient) ServiceCreate(
	ctx context.Context,
	o client.ServiceCreateOptions,
) (client.ServiceCreateResult, error) {
	result, err := c.APIClient.ServiceCreate(ctx, o)
	result.Warnings = c.dropDigestWarning(ctx, &o.Spec, result.Warnings)
	return result, err
}

func (c settingsClient) ServiceUpdate(
	ctx context.Context,
	id string,
	o client.ServiceUpdateOptions,
) (client.ServiceUpdateResult, error) {
	result, err := c.APIClient.ServiceUpdate(ctx, id, o)
	result.Warnings = c.dropDigestWarning(ctx, &o.Spec, result.Warnings)
	return result, err
}

// dropDigestWarning removes the warning that Docker's client adds for an image without a registry, if the daemon has
// said what becomes of that image, or nodes get it from the swarm.
func (c settingsClient) dropDigestWarning(ctx context.Context, spec *swarm.ServiceSpec, warnings []string) []string {
	isOfDocker := func(w string) bool { return strings.Contains(w, " could not be accessed on a registry to record") }
	isOfDaemon := func(w string) bool { return strings.Contains(w, " is in no registry: ") }
	if !slices.ContainsFunc(warnings, isOfDocker) {
		return warnings
	}

	if slices.ContainsFunc(warnings, isOfDaemon) || c.isShared(ctx, spec.TaskTemplate.ContainerSpec) {
		return slices.DeleteFunc(warnings, isOfDocker)
	}
	return warnings
}

// isShared reports whether the swarm is known to give the container's tag to nodes that lack it.
func (c settingsClient) isShared(ctx context.Context, container *swarm.ContainerSpec) bool {
	if container == nil {
		return false
	}

	tag := cluster.ImageName(container.Image)
	kept, _ := images.List(ctx, c.cli)
	if !slices.ContainsFunc(kept, func(img shoalapi.SwarmImage) bool { return slices.Contains(img.Names, tag) }) {
		return false
	}

	found, err := c.SwarmInspect(ctx, client.SwarmInspectOptions{})
	var record cluster.Swarm
	record.Spec = found.Swarm.Spec
	return err == nil && record.SharesImages()
}
