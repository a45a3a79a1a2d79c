package amend

import (
	"context"
	"fmt"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
)

// WarnOfSettings returns a Cli whose client names the labels and options without effect that it sends. It covers the
// objects for which Docker's API returns no warnings.
func WarnOfSettings(c command.Cli) command.Cli { return settingsCli{c} }

type settingsCli struct{ command.Cli }

func (c settingsCli) Client() client.APIClient { return settingsClient{c.Cli.Client(), c.Cli} }

type settingsClient struct {
	client.APIClient
	cli command.Cli
}

// warnIfStored prints the warnings unless the request has failed.
func (c settingsClient) warnIfStored(err error, warnings []string) {
	if err == nil {
		warn(c.cli, warnings)
	}
}

func warn(cli command.Cli, warnings []string) {
	for _, w := range warnings {
		fmt.Fprintln(cli.Err(), "WARNING:", daemon.Printable(w))
	}
}

func (c settingsClient) NodeUpdate(
	ctx context.Context,
	id string,
	o client.NodeUpdateOptions,
) (client.NodeUpdateResult, error) {
	result, err := c.APIClient.NodeUpdate(ctx, id, o)
	c.warnIfStored(err, cluster.LabelWarnings(o.Spec.Labels, cluster.OnNode, "the node"))
	return result, err
}

func (c settingsClient) SecretCreate(
	ctx context.Context,
	o client.SecretCreateOptions,
) (client.SecretCreateResult, error) {
	result, err := c.APIClient.SecretCreate(ctx, o)
	c.warnIfStored(err, cluster.LabelWarnings(o.Spec.Labels, cluster.OnSecret, "secret "+o.Spec.Name))
	return result, err
}

func (c settingsClient) SecretUpdate(
	ctx context.Context,
	id string,
	o client.SecretUpdateOptions,
) (client.SecretUpdateResult, error) {
	result, err := c.APIClient.SecretUpdate(ctx, id, o)
	c.warnIfStored(err, cluster.LabelWarnings(o.Spec.Labels, cluster.OnSecret, "secret "+o.Spec.Name))
	return result, err
}

func (c settingsClient) ConfigCreate(
	ctx context.Context,
	o client.ConfigCreateOptions,
) (client.ConfigCreateResult, error) {
	result, err := c.APIClient.ConfigCreate(ctx, o)
	c.warnIfStored(err, cluster.LabelWarnings(o.Spec.Labels, cluster.OnConfig, "config "+o.Spec.Name))
	return result, err
}

func (c settingsClient) ConfigUpdate(
	ctx context.Context,
	id string,
	o client.ConfigUpdateOptions,
) (client.ConfigUpdateResult, error) {
	result, err := c.APIClient.ConfigUpdate(ctx, id, o)
	c.warnIfStored(err, cluster.LabelWarnings(o.Spec.Labels, cluster.OnConfig, "config "+o.Spec.Name))
	return result, err
}

func (c settingsClient) NetworkCreate(
	ctx context.Context,
	name string,
	o client.NetworkCreateOptions,
) (client.NetworkCreateResult, error) {
	warnings := daemon.NetworkWarnings(name, o)
	result, err := c.APIClient.NetworkCreate(ctx, name, o)
	c.warnIfStored(err, append(warnings, result.Warning...)) // docker/cli drops the daemon's
	return result, err
}
