package deploy

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// VariableStore is the swarm's set of variables for a stack, or for the stack's previews.
type VariableStore struct {
	Cli         command.Cli
	Stack       string
	ForPreviews bool
}

func (s VariableStore) path() string {
	return fmt.Sprintf("%s?previews=%t", shoalapi.PathStackVariables.For(s.Stack), s.ForPreviews)
}

// Fetch returns the variables. Their values require the operator role.
func (s VariableStore) Fetch(ctx context.Context, withValues bool) (stored shoalapi.Variables, err error) {
	path := fmt.Sprintf("%s&values=%t", s.path(), withValues)
	_, err = daemon.GetJSON(ctx, s.Cli, path, &stored)
	return stored, daemon.WithoutPreamble(err)
}

// Change stores a change without deploying.
func (s VariableStore) Change(ctx context.Context, change cluster.VariableChange) error {
	return daemon.WithoutPreamble(daemon.SendJSON(ctx, s.Cli, http.MethodPost, s.path(), change, nil))
}

// ListUndeployed returns the variables that were stored or removed after the latest revision had read them.
func (s VariableStore) ListUndeployed(ctx context.Context) []cluster.VariableID {
	state, _ := deployed.Brief(ctx, s.Cli, s.Stack) // after any error, the caller just names no variable
	if !state.HasVariables {
		return nil
	}

	stored, err := s.Fetch(ctx, true)
	latest, _ := deployed.Revision(ctx, s.Cli.Client(), s.Stack, deployed.Latest(state).Number)
	if err != nil || latest.Variables == nil {
		return nil
	}
	return stored.ChangedSince(*latest.Variables)
}

// RemoveAll deletes the variables and the generated secrets.
func (s VariableStore) RemoveAll(ctx context.Context) error {
	return daemon.WithoutPreamble(daemon.SendJSON(ctx, s.Cli, http.MethodDelete, s.path(), nil, nil))
}

// readVariables returns the options with what the swarm has of the stack's variables and secrets.
func readVariables(ctx context.Context, cli *dryrun.Cli, opts Options, before deployed.Stack) (_ Options, err error) {
	for _, s := range before.Services {
		for _, ref := range cmp.Or(s.Spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Secrets {
			opts.Compose.DeployedSecrets = append(opts.Compose.DeployedSecrets, ref.SecretName)
		}
	}

	opts.Compose.HasKeptSecret = func(name string) bool {
		// After an error, the deploy fails for the missing file.
		list, _ := cli.Client().SecretList(ctx, client.SecretListOptions{Filters: deployed.Filter(opts.Stack)})
		return slices.ContainsFunc(list.Items, func(s swarm.Secret) bool { return s.Spec.Name == name })
	}

	if before.State.HasVariables {
		opts.Compose.Stored, err = VariableStore{Cli: cli, Stack: opts.Stack}.Fetch(ctx, true)
	}
	if len(opts.Compose.Stored.Files) > 0 {
		cli.HideValuesFromScripts()
		maskValues(cli, opts, before, nil)
	}
	if err != nil {
		return opts, err
	}

	// A stored COMPOSE_FILE replaces the files that were found.
	isReplaced, err := opts.Compose.UseStoredFiles()
	switch {
	case isReplaced && opts.Preview.Name != "":
		opts.Compose.AddPreviewFile()
	case !isReplaced && opts.onlyCompares: // the default file may be one for development, which was never deployed
		opts.Compose.UseDeployed(before.State.Source)
	}
	return opts, err
}

// describeDeployed tells the loader what the stack runs, so that the stack may keep what a new stack cannot get.
func describeDeployed(opts Options, before deployed.Stack) Options {
	opts.Compose.IsDeployed = func(service string) bool { return before.Services[service].ID != "" }
	opts.Compose.DeployedMounts = func(service string) []mount.Mount {
		return cmp.Or(before.Services[service].Spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts
	}
	return keepMountsInPlace(opts, before)
}

// warnOfStaleEnvMounts names the mounted env files in which a program would find other values than the swarm stores.
func warnOfStaleEnvMounts(out *output.Printer, stack *compose.Stack) {
	for _, b := range stack.ListStaleEnvMounts() {
		out.Warnf("%s does not get the stored variables in %s, which it mounts from %s: "+
			"change that file too, or replace the mount with env_file",
			b.Service, b.Target, compose.FormatPath(b.Source))
	}
}

// addVariables completes a submission with its generated secrets, and with how its files were read.
func (p Project) addVariables(sub *shoalapi.Submission) {
	if p.opts.preview().ID == "" {
		sub.GeneratedSecrets = p.stack.GeneratedSecrets
	}

	use := p.stack.VariableUse(p.opts.Commit != nil)
	use.Number, use.Replicas, use.IsPartial = p.opts.Compose.Stored.Number, p.opts.Replicas, len(p.opts.Services) > 0
	sub.Variables = &use

	if r := p.opts.redeploy; r != nil {
		sub.BasedOn, sub.VariableChange = r.number, r.change
		if sub.PlannedOn != nil { // planning again would undo a deploy that has come between
			sub.PlannedOn = &r.latest
		}
	}
}
