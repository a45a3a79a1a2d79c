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
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/files"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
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
	_, err = daemon.DoJSON(ctx, s.Cli, http.MethodGet, path, daemon.MaxLongResponse, &stored)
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

// readVariables gives the loader what the swarm has of the stack's variables and secrets. It follows readSwarm, which
// tells whether a request is needed.
func (d *Deployment) readVariables(ctx context.Context) (err error) {
	opts := &d.opts.Compose
	opts.OnMissingVariables = func(names []string) { d.missingVariables = names }
	for _, s := range d.current {
		for _, ref := range cmp.Or(s.Spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Secrets {
			opts.DeployedSecrets = append(opts.DeployedSecrets, ref.SecretName)
		}
	}

	opts.HasKeptSecret = func(name string) bool {
		// After an error, the deploy fails for the missing file.
		list, _ := d.cli.Client().SecretList(ctx, client.SecretListOptions{Filters: deployed.Filter(d.opts.Stack)})
		return slices.ContainsFunc(list.Items, func(s swarm.Secret) bool { return s.Spec.Name == name })
	}

	if d.state.HasVariables {
		opts.Stored, err = VariableStore{Cli: d.cli, Stack: d.opts.Stack}.Fetch(ctx, true)
	}
	if len(opts.Stored.Files) > 0 {
		d.cli.HideValuesFromScripts()
		d.updateMask()
	}
	if err != nil {
		return err
	}
	return d.useStoredFiles(ctx)
}

// describeDeployed tells the loader what the stack runs, so that the stack may keep what a new stack cannot get.
func (d *Deployment) describeDeployed() {
	opts := &d.opts.Compose
	opts.IsDeployed = func(service string) bool { return d.current[service].ID != "" }
	opts.DeployedMounts = func(service string) []mount.Mount {
		return cmp.Or(d.current[service].Spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts
	}
}

// warnOfStaleEnvMounts names the mounted env files in which a program would find other values than the swarm stores.
func (d *Deployment) warnOfStaleEnvMounts(context.Context) error {
	for _, b := range d.stack.ListStaleEnvMounts() {
		d.progress.Warnf("%s does not get the stored variables in %s, which it mounts from %s: "+
			"change that file too, or replace the mount with env_file",
			b.Service, b.Target, compose.SpellPath(b.Source))
	}
	return nil
}

// useStoredFiles lets a stored COMPOSE_FILE replace the files that findFiles has found.
func (d *Deployment) useStoredFiles(ctx context.Context) error {
	isReplaced, err := d.opts.Compose.UseStoredFiles()
	if !isReplaced && d.onlyCompares { // the default file may be one for development, which was never deployed
		d.opts.Compose.UseDeployed(d.state.Source)
	}
	if !isReplaced {
		return err
	}

	if d.opts.Preview.Name != "" {
		d.opts.Compose.AddPreviewFile()
	}
	return d.startFindingOrigin(ctx) // the first file may be in another folder
}

// MissingVariables returns the names that Load has found without a value or a default, also if it has failed.
func (d *Deployment) MissingVariables() []string { return d.missingVariables }

// addVariables completes a submission with its generated secrets, and with how its files were read.
func (d *Deployment) addVariables(sub *shoalapi.Submission) {
	if d.preview.ID == "" {
		sub.GeneratedSecrets = d.stack.GeneratedSecrets
	}

	use := d.stack.VariableUse(d.opts.Commit != nil)
	use.Number, use.Replicas, use.IsPartial = d.opts.Compose.Stored.Number, d.opts.Replicas, len(d.opts.Services) > 0
	sub.Variables = &use

	if r := d.redeploy; r != nil {
		sub.BasedOn, sub.VariableChange = r.number, r.change
		if sub.PlannedOn != nil { // planning again would undo a deploy that has come between
			sub.PlannedOn = &r.latest
		}
	}
}

// suggestImport tells the first deploy that reads an untracked env file that other clones will lack it.
func (d *Deployment) suggestImport(ctx context.Context) error {
	isFromFolder := d.opts.FindsProject && d.opts.Commit == nil && d.preview.ID == ""
	if !isFromFolder || d.hasEmptyPlan {
		return nil
	}
	if len(d.stack.VariableUse(false).Local) == 0 || d.hasUsedLocalValues(ctx) {
		return nil
	}

	paths := d.stack.LocalEnvFiles()
	if i := slices.IndexFunc(paths, func(path string) bool { return files.IsUntracked(ctx, path) }); i >= 0 {
		d.progress.Printf("%s", progress.Wrap(fmt.Sprintf("%s is not in Git. To let others deploy this stack, "+
			"store its variables in the swarm: shoal env import %[1]s", source.ShortPath(paths[i])), "  "))
	}
	return nil
}

// hasUsedLocalValues reports whether the stack's latest revision had values that only its client knew.
func (d *Deployment) hasUsedLocalValues(ctx context.Context) bool {
	number := deployed.Latest(d.state).Number
	if number == 0 {
		return false
	}

	latest, _ := deployed.Revision(ctx, d.cli.Client(), d.opts.Stack, number) // at worst, the hint is repeated
	return latest.Variables != nil && len(latest.Variables.Local) > 0
}
