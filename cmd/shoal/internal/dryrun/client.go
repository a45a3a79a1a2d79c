package dryrun

import (
	"context"
	"errors"

	"github.com/moby/moby/client"
)

// errPreviewed ends a command whose further steps need the change to have happened.
var errPreviewed = errors.New("the change was previewed")

// copyClient is the API client of a dry run. All its requests name the copy.
type copyClient struct {
	client.APIClient
	id   string
	note func(sentence string)
}

// DryRunID lets [daemon.Do] name the copy too.
func (c *copyClient) DryRunID() string { return c.id }

// SwarmInit ends `swarm init`, which would go on to print the new swarm's token.
func (c *copyClient) SwarmInit(ctx context.Context, o client.SwarmInitOptions) (client.SwarmInitResult, error) {
	result, err := c.APIClient.SwarmInit(ctx, o)
	if err != nil {
		return result, err
	}
	return result, errPreviewed
}

// `system prune` changes the swarm only by its networks. The following are its other steps.

func (c *copyClient) ContainerPrune(
	context.Context,
	client.ContainerPruneOptions,
) (none client.ContainerPruneResult, err error) {
	c.note("This host's stopped containers would be removed. Not checked: which they are, and which networks " +
		"only they use.")
	return none, nil
}

func (c *copyClient) VolumePrune(context.Context, client.VolumePruneOptions) (none client.VolumePruneResult, _ error) {
	c.note("Its unused anonymous volumes would be removed.")
	return none, nil
}

func (c *copyClient) ImagePrune(context.Context, client.ImagePruneOptions) (none client.ImagePruneResult, _ error) {
	c.note("Its images would be pruned.")
	return none, nil
}

func (c *copyClient) BuildCachePrune(
	context.Context,
	client.BuildCachePruneOptions,
) (none client.BuildCachePruneResult, err error) {
	c.note("Its build cache would be pruned.")
	return none, nil
}
