package stepwise

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// maxVersionsSize is the read limit for a list of versions, in bytes.
const maxVersionsSize = 16 << 20

// versionChoice returns the ID to use for a revision's reference to a "secret" or a "config".
type versionChoice func(ctx context.Context, kind, id, name string) (string, error)

// resolveReferences makes a container refer to the chosen versions of its secrets and configs.
func (x *sender) resolveReferences(ctx context.Context, c *swarm.ContainerSpec) (err error) {
	for _, ref := range c.Secrets {
		ref.SecretID, err = x.choose(ctx, "secret", ref.SecretID, ref.SecretName)
		if err != nil {
			return err
		}
	}

	for _, ref := range c.Configs {
		ref.ConfigID, err = x.choose(ctx, "config", ref.ConfigID, ref.ConfigName)
		if err != nil {
			return err
		}
	}
	return nil
}

func (x *sender) chooseCurrent(ctx context.Context, kind, _, name string) (string, error) {
	id, err := inspectID(ctx, x.cli.Client(), kind, name)
	if errdefs.IsNotFound(err) {
		return "", fmt.Errorf("%s not found: %s", kind, name)
	}
	return id, err
}

// chooseExisting chooses the revision's version if it still exists, and otherwise, with a warning, the current one.
func (x *sender) chooseExisting(ctx context.Context, kind, id, name string) (string, error) {
	found, err := inspectID(ctx, x.cli.Client(), kind, id)
	if !errdefs.IsNotFound(err) {
		return found, err
	}

	x.warn(fmt.Sprintf("%s %s: the revision's version is gone, using the current one", kind, name))
	return x.chooseCurrent(ctx, kind, id, name)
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

// chooseUnretired is like chooseExisting, but keeps the current version in place of one that a rotation has replaced.
func (x *sender) chooseUnretired(ctx context.Context, kind, id, name string) (string, error) {
	id, err := x.chooseExisting(ctx, kind, id, name)
	if err != nil {
		return "", err
	}

	var all []shoalapi.FileVersion // newest first
	_, err = daemon.DoJSON(ctx, x.cli, http.MethodGet, versionPaths[kind].For(id), maxVersionsSize, &all)
	if err != nil && !errdefs.IsNotFound(err) && !errdefs.IsNotImplemented(err) { // Docker has no versions
		return "", err
	}

	i := slices.IndexFunc(all, func(v shoalapi.FileVersion) bool { return v.ID == id })
	if i <= 0 || !all[i].Retired || !all[0].Current {
		return id, nil
	}

	x.warn(fmt.Sprintf("%[1]s %[2]s stays at version %[3]d, since '%[1]s rotate' has replaced the revision's "+
		"version %[4]d: to go back, rotate it to the old value", kind, all[0].Name, all[0].Version, all[i].Version))
	return all[0].ID, nil
}
