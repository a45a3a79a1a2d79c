// Package stepwise stands in for the routes of stacks where a swarm takes no submissions: it is Docker's, or its
// upgrade to [cluster.Level5] is unfinished. It takes and returns their messages, but sends a request for each object
// and saves the revision last. So it has no stages, and a client that dies leaves a part of its changes.
package stepwise

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// sender sends one submission.
type sender struct {
	shoalapi.Submission
	cli        command.Cli
	stack      string
	before     map[string]swarm.Service
	choose     versionChoice
	isRollback bool

	sent   map[string]swarm.ServiceSpec // the updates, by name
	result shoalapi.Submitted
}

// Submit sends a stack, and saves its revision. After an error, the result tells what was done until then.
func Submit(ctx context.Context, cli command.Cli, stack string, sub shoalapi.Submission) (shoalapi.Submitted, error) {
	r := cluster.Revision{Files: sub.Files, Attachments: sub.Attachments, Commit: sub.Commit}
	for _, s := range sub.Services {
		r.ParsedBySpec = append(r.ParsedBySpec, s.Spec.Name)
	}

	x := &sender{Submission: sub, cli: cli, stack: stack}
	x.choose = x.chooseCurrent
	err := x.send(ctx, r)
	return x.result, err
}

// StoreFiles sends only the secrets and configs of a submission, which changes no service. It also serves a swarm that
// takes submissions, if they do not fit into one.
func StoreFiles(ctx context.Context, cli command.Cli, sub shoalapi.Submission) (actions []string, err error) {
	x := &sender{Submission: sub, cli: cli}
	if err := x.storeSecrets(ctx); err != nil {
		return nil, err
	}

	err = x.storeConfigs(ctx)
	return x.result.Actions, err
}

func (x *sender) send(ctx context.Context, r cluster.Revision) (err error) {
	x.before, err = deployed.Services(ctx, x.cli.Client(), x.stack)
	if err != nil {
		return err
	}

	history, err := Inspect(ctx, x.cli, x.stack)
	if err != nil {
		return err
	}

	if len(history.Revisions) > 0 {
		r.FollowsFailure = !deployed.Latest(history).WasLive
	} else if len(x.before) > 0 { // another client has deployed it
		if err := x.saveRevision(ctx, cluster.Revision{}); err != nil {
			return err
		}
	}

	for _, step := range []func(context.Context) error{
		x.checkRenames, x.pruneServices, x.createNetworks, x.storeSecrets, x.storeConfigs, x.sendServices,
		x.unlabelLeftovers,
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return x.saveRevision(ctx, r)
}

// announce adds one of Docker's lines, such as "Creating service shop_web".
func (x *sender) announce(action, name string) {
	x.result.Actions = append(x.result.Actions, action+" "+name)
}

func (x *sender) warn(warnings ...string) { x.result.Warnings = append(x.result.Warnings, warnings...) }

// leftovers returns the sorted names of the stack's services that are not submitted.
func (x *sender) leftovers() []string {
	left := maps.Clone(x.before)
	for _, s := range x.Services {
		delete(left, s.Spec.Name)
	}
	return slices.Sorted(maps.Keys(left))
}

func (x *sender) pruneServices(ctx context.Context) error {
	if !x.Prune {
		return nil
	}

	for _, name := range x.leftovers() {
		x.announce("Removing service", name)
		_, err := x.cli.Client().ServiceRemove(ctx, x.before[name].ID, client.ServiceRemoveOptions{})
		if err != nil && !errdefs.IsNotFound(err) {
			return failedTo("remove service", name, err)
		}
	}

	return nil
}

// failedTo words err, unless it is nil, as Docker's deploy does.
func failedTo(action, name string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("failed to %s %s: %w", action, name, err)
}

func (x *sender) createNetworks(ctx context.Context) error {
	existing, err := x.cli.Client().NetworkList(ctx, client.NetworkListOptions{Filters: deployed.Filter(x.stack)})
	if err != nil {
		return err
	}

	for _, n := range x.Networks {
		if slices.ContainsFunc(existing.Items, func(have network.Summary) bool { return have.Name == n.Name }) {
			continue
		}

		x.announce("Creating network", n.Name)
		_, err := x.cli.Client().NetworkCreate(ctx, n.Name, client.NetworkCreateOptions{
			Driver:     n.Driver,
			Scope:      n.Scope,
			EnableIPv4: n.EnableIPv4,
			EnableIPv6: n.EnableIPv6,
			IPAM:       n.IPAM,
			Internal:   n.Internal,
			Attachable: n.Attachable,
			Options:    n.Options,
			Labels:     n.Labels,
		})
		if err != nil {
			return failedTo("create network", n.Name, err)
		}
	}

	return nil
}

func (x *sender) storeSecrets(ctx context.Context) error {
	api := x.cli.Client()
	for _, spec := range x.Secrets {
		action := "update secret"
		old, err := api.SecretInspect(ctx, spec.Name, client.SecretInspectOptions{})
		if err == nil {
			update := client.SecretUpdateOptions{Version: old.Secret.Version, Spec: spec}
			_, err = api.SecretUpdate(ctx, old.Secret.ID, update)
		} else if errdefs.IsNotFound(err) {
			action = "create secret"
			x.announce("Creating secret", spec.Name)
			_, err = api.SecretCreate(ctx, client.SecretCreateOptions{Spec: spec})
		}
		if err != nil {
			return failedTo(action, spec.Name, err)
		}
	}

	return nil
}

func (x *sender) storeConfigs(ctx context.Context) error {
	api := x.cli.Client()
	for _, spec := range x.Configs {
		action := "update config"
		old, err := api.ConfigInspect(ctx, spec.Name, client.ConfigInspectOptions{})
		if err == nil {
			update := client.ConfigUpdateOptions{Version: old.Config.Version, Spec: spec}
			_, err = api.ConfigUpdate(ctx, old.Config.ID, update)
		} else if errdefs.IsNotFound(err) {
			action = "create config"
			x.announce("Creating config", spec.Name)
			_, err = api.ConfigCreate(ctx, client.ConfigCreateOptions{Spec: spec})
		}
		if err != nil {
			return failedTo(action, spec.Name, err)
		}
	}

	return nil
}
