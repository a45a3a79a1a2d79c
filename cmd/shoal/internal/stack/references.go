package stack

import (
	"context"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// secretAndConfigIDs returns the sorted IDs of the secrets and configs that the services use.
func secretAndConfigIDs(specs map[string]swarm.ServiceSpec) []string {
	var ids []string
	for _, s := range specs {
		c := s.TaskTemplate.ContainerSpec
		if c == nil {
			continue
		}

		for _, r := range c.Secrets {
			ids = append(ids, r.SecretID)
		}

		for _, r := range c.Configs {
			ids = append(ids, r.ConfigID)
		}
	}

	slices.Sort(ids)
	return slices.Compact(ids)
}

// resolveReferences returns a copy of s that refers only to existing secrets and configs; see [resolveID].
func resolveReferences(ctx context.Context, cli command.Cli, s swarm.ServiceSpec) (swarm.ServiceSpec, error) {
	if s.TaskTemplate.ContainerSpec == nil {
		return s, nil
	}

	c := *s.TaskTemplate.ContainerSpec
	s.TaskTemplate.ContainerSpec = &c
	c.Secrets, c.Configs = slices.Clone(c.Secrets), slices.Clone(c.Configs)
	api := cli.Client()
	for i, ref := range c.Secrets {
		id, err := resolveID(cli, "secret", ref.SecretID, ref.SecretName, func(ref string) (string, error) {
			found, err := api.SecretInspect(ctx, ref, client.SecretInspectOptions{})
			return found.Secret.ID, err
		})
		if err != nil {
			return s, err
		}

		n := *ref
		n.SecretID = id
		c.Secrets[i] = &n
	}

	for i, ref := range c.Configs {
		id, err := resolveID(cli, "config", ref.ConfigID, ref.ConfigName, func(ref string) (string, error) {
			found, err := api.ConfigInspect(ctx, ref, client.ConfigInspectOptions{})
			return found.Config.ID, err
		})
		if err != nil {
			return s, err
		}

		n := *ref
		n.ConfigID = id
		c.Configs[i] = &n
	}

	return s, nil
}

// resolveID returns id if that version of a secret or config still exists. Otherwise it prints a warning and returns
// the ID of the version that has the name now.
func resolveID(cli command.Cli, kind, id, name string, inspect func(ref string) (string, error)) (string, error) {
	found, err := inspect(id)
	if !errdefs.IsNotFound(err) {
		return found, err
	}

	found, err = inspect(name)
	if err == nil {
		fmt.Fprintf(cli.Err(), "WARNING: %s %s: the revision's version is gone, using the current one\n", kind, name)
	}
	return found, err
}
