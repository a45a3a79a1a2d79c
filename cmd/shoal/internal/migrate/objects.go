package migrate

import (
	"context"
	"maps"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// SecretReader returns the data of all these secrets of the source, by ID. None of them has a driver.
type SecretReader func(context.Context, []swarm.Secret) (map[string][]byte, error)

// Objects describes a copy of what services refer to, for a caller that creates the services itself.
type Objects struct {
	From, To client.APIClient
	// Specs are those of the services in From.
	Specs []swarm.ServiceSpec
	// IsWanted chooses more networks, configs and secrets, by their labels.
	IsWanted func(labels map[string]string) bool
	// NodeIDs pairs nodes, by their ID in From. Others are paired by hostname.
	NodeIDs     map[string]string
	ReadSecrets SecretReader
}

// Result is the outcome of [Objects.Copy].
type Result struct {
	// Specs are those that were given, with the destination's IDs.
	Specs []swarm.ServiceSpec
	// Skipped lists the objects that already existed, such as "network shop_default".
	Skipped []string
	// OlderSecrets names those of them that are secrets, and older than the source's. They may have other data.
	OlderSecrets []string
}

// Copy creates the networks, configs and secrets that the destination lacks, and copies the nodes' labels.
func (o Objects) Copy(ctx context.Context) (Result, error) {
	c := &copier{sourceSwarm: &sourceSwarm{}, api: o.To, ids: map[string]string{}}
	maps.Copy(c.ids, o.NodeIDs)
	if err := c.readObjects(ctx, o.From, o.Specs, o.IsWanted); err != nil {
		return Result{}, err
	}
	if err := c.copyObjects(ctx, o.ReadSecrets); err != nil {
		return Result{}, err
	}

	result := Result{Skipped: c.skipped, OlderSecrets: c.olderSecrets}
	for _, spec := range o.Specs {
		result.Specs = append(result.Specs, c.translateIDs(spec))
	}

	return result, nil
}
