package stack

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// maxVersionsSize is the read limit for a list of versions, in bytes.
const maxVersionsSize = 16 << 20

// keptIDs returns the sorted IDs of the secrets, configs and swarm's images that the services use.
func keptIDs(specs map[string]swarm.ServiceSpec) []string {
	var ids []string
	for _, s := range specs {
		c := s.TaskTemplate.ContainerSpec
		if c == nil {
			continue
		}

		ids = slices.AppendSeq(ids, cluster.SwarmImageIDs(&s.TaskTemplate))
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

// versionChoice returns the ID to use for a revision's reference to a "secret" or a "config".
type versionChoice func(ctx context.Context, kind, id, name string) (string, error)

// resolveReferences returns a copy of s that refers to the chosen versions of its secrets and configs.
func resolveReferences(ctx context.Context, s swarm.ServiceSpec, choose versionChoice) (swarm.ServiceSpec, error) {
	if s.TaskTemplate.ContainerSpec == nil {
		return s, nil
	}

	c := *s.TaskTemplate.ContainerSpec
	s.TaskTemplate.ContainerSpec = &c
	c.Secrets, c.Configs = slices.Clone(c.Secrets), slices.Clone(c.Configs)
	for i, ref := range c.Secrets {
		id, err := choose(ctx, "secret", ref.SecretID, ref.SecretName)
		if err != nil {
			return s, err
		}

		n := *ref
		n.SecretID = id
		c.Secrets[i] = &n
	}

	for i, ref := range c.Configs {
		id, err := choose(ctx, "config", ref.ConfigID, ref.ConfigName)
		if err != nil {
			return s, err
		}

		n := *ref
		n.ConfigID = id
		c.Configs[i] = &n
	}

	return s, nil
}

// existingVersions chooses the revision's version if it still exists, and otherwise, with a warning, the current one.
func existingVersions(cli command.Cli) versionChoice {
	return func(ctx context.Context, kind, id, name string) (string, error) {
		found, err := inspectID(ctx, cli.Client(), kind, id)
		if !errdefs.IsNotFound(err) {
			return found, err
		}

		found, err = inspectID(ctx, cli.Client(), kind, name)
		if err == nil {
			fmt.Fprintf(cli.Err(), "WARNING: %s %s: the revision's version is gone, using the current one\n",
				kind, name)
		}
		return found, err
	}
}

func inspectID(ctx context.Context, api client.APIClient, kind, ref string) (string, error) {
	if kind == "secret" {
		found, err := api.SecretInspect(ctx, ref, client.SecretInspectOptions{})
		return found.Secret.ID, err
	}

	found, err := api.ConfigInspect(ctx, ref, client.ConfigInspectOptions{})
	return found.Config.ID, err
}

// versionPaths has the route that lists the versions of each kind.
var versionPaths = map[string]shoalapi.Pattern{
	"secret": shoalapi.PathSecretVersions,
	"config": shoalapi.PathConfigVersions,
}

// unretiredVersions chooses as [existingVersions] does, but keeps the current version in place of one that a rotation
// has replaced. It says once for each what it does with an older version.
func unretiredVersions(cli command.Cli) versionChoice {
	existing := existingVersions(cli)
	chosen := map[string]string{}
	return func(ctx context.Context, kind, id, name string) (string, error) {
		id, err := existing(ctx, kind, id, name)
		if err != nil || chosen[id] != "" {
			return chosen[id], err
		}

		var all []shoalapi.FileVersion // newest first
		_, err = daemon.DoJSON(ctx, cli, http.MethodGet, versionPaths[kind].For(id), maxVersionsSize, &all)
		if err != nil && !errdefs.IsNotFound(err) && !errdefs.IsNotImplemented(err) { // Docker has no versions
			return "", err
		}

		chosen[id] = id
		switch i := slices.IndexFunc(all, func(v shoalapi.FileVersion) bool { return v.ID == id }); {
		case i < 0, all[i].Current:
		case all[i].Retired && all[0].Current:
			chosen[id] = all[0].ID
			fmt.Fprintf(cli.Err(),
				"WARNING: %[1]s %[2]s stays at version %[3]d, since '%[1]s rotate' has replaced the "+
					"revision's version %[4]d: to go back, rotate it to the old value\n",
				kind, all[0].Name, all[0].Version, all[i].Version)
		default:
			fmt.Fprintf(cli.Out(), "Restoring version %d of %s %s\n", all[i].Version, kind, name)
		}

		return chosen[id], nil
	}
}
