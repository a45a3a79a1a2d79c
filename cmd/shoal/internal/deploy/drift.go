package deploy

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/docker/cli/cli/compose/convert"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/build"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/upload"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Drift is how a service in the files differs from the deployed service.
type Drift struct {
	// Service is its name in the files.
	Service string
	// IsNew means that only the files have it, and IsOrphan that only the swarm does.
	IsNew, IsOrphan bool
	// Keys lists the settings that differ, by their Compose keys. It has no values, which may be confidential.
	Keys []string
	// Files lists its ./ mounts whose files differ.
	Files []string
	// Image is the image that a deploy would give the service, and ImageName what the files call it.
	Image, ImageName string
}

// ErrNotCompared means that the swarm has made no copy of its state for a comparison.
var ErrNotCompared = errors.New("the swarm has not started a dry run")

// FindDrift returns the services that a deploy would create or change and, unless opts name services, the orphans. It
// prints, builds and uploads nothing, and does not run the commands of secrets.
func FindDrift(ctx context.Context, cli *dryrun.Cli, opts Options) ([]Drift, error) {
	defer cli.EndMasking() // the command goes on with output of its own

	opts.IsQuiet, opts.ListsLosses, opts.onlyCompares = true, true, true

	var p Project
	var binds []upload.Completed
	changes, isCompared, err := cli.Preflight(ctx, func() (err error) {
		p, err = Load(ctx, cli, opts)
		if err != nil {
			return err
		}
		binds, err = submitForComparison(ctx, p)
		return err
	})
	if !isCompared {
		return nil, cmp.Or(err, ErrNotCompared)
	}

	var all []Drift
	if _, orphans := splitLeftovers(p.stack, p.before); len(opts.Services) == 0 {
		for _, name := range orphans {
			all = append(all, Drift{Service: strings.TrimPrefix(name, p.stack.Name+"_"), IsOrphan: true})
		}
	}

	for _, change := range changes {
		if change.Kind != "service" {
			continue // a new version of a secret or config also changes its services
		}

		drift := Drift{
			Service: strings.TrimPrefix(change.Name, p.stack.Name+"_"),
			IsNew:   change.Action == "create",
			Keys:    listChangedKeys(change.Fields),
		}
		if spec, isSubmitted := specsByName(p.stack.Services)[change.Name]; isSubmitted {
			p.images().usePulledImage(&spec, true)
			drift.Image, drift.ImageName = cluster.ImageOf(&spec), spec.Labels[convert.LabelImage]
		}

		for _, c := range binds {
			if c.Bind.Service == drift.Service && c.HasNewFiles {
				drift.Files = append(drift.Files, compose.FormatPath(c.Bind.Source))
			}
		}

		if len(drift.Keys) > 0 {
			all = append(all, drift)
		}
	}
	return all, nil
}

// readDeployed reads what the swarm has of the stack. A comparison of some services without their dependencies needs
// only their specs, and those of [listFileSharers].
func readDeployed(ctx context.Context, cli *dryrun.Cli, opts Options) (deployed.Stack, error) {
	if opts.onlyCompares && len(opts.Services) > 0 && opts.SkipsDependencies {
		return observe.ReadPart(ctx, cli, opts.Stack, opts.Services)
	}
	return observe.ReadStack(ctx, cli, opts.Stack)
}

// listFileSharers returns the full names of the services whose deployed specs bear on what the named ones get from the
// folder: those with the same build, and those with ./ mounts, which are chosen for the whole stack at once.
func listFileSharers(stack *compose.Stack, named []string) (names []string) {
	for _, b := range stack.Binds() {
		names = append(names, stack.Name+"_"+b.Service)
	}

	for _, b := range stack.Builds() {
		users := build.Users(stack, b)
		if slices.ContainsFunc(users, func(user string) bool { return slices.Contains(named, user) }) {
			for _, user := range users {
				names = append(names, stack.Name+"_"+user)
			}
		}
	}
	return names
}

func submitForComparison(ctx context.Context, p Project) ([]upload.Completed, error) {
	for _, command := range p.stack.SecretCommands() {
		p.stack.SetSecret(command.Secret, nil) // it keeps its content
	}
	if err := p.stack.CleanSecretVariables(); err != nil {
		return nil, err
	}

	binds, err := p.upload(ctx)
	if err == nil {
		_, err = p.submit(ctx, forOutline, newConsent(p.opts, p.before))
	}
	return binds, err
}

// listChangedKeys returns the keys of a plan's fields, except for the changes that an unchanged folder makes too.
func listChangedKeys(fields []shoalapi.DryRunField) (keys []string) {
	for _, field := range fields {
		startsAgain := field.Path == "deploy.replicas" && field.From == "0"
		retriesFailure := field.Path == "force_update"
		addsNameLabel := strings.Contains(field.Path, cluster.LabelContainerName) && field.From == ""
		if startsAgain || retriesFailure || addsNameLabel {
			continue
		}

		key, _, _ := strings.Cut(field.Path, "[")
		if key == "deploy.placement.platforms" || strings.Contains(field.Path, labelBuildContext) {
			key = "image" // they come with it
		}
		if !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	return keys
}
