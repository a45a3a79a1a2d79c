package deploy

import (
	"context"
	"fmt"
	"maps"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/build"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/upload"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Planned is a complete stack whose plan the swarm and the user have accepted.
type Planned struct {
	project Project
	review  review
}

// Plan completes a project with what only the client can make, and shows what would change. It changes no service,
// and leaves the given project as it is.
func Plan(ctx context.Context, p Project) (planned Planned, err error) {
	defer func() { err = p.suggestPrune(p.cli.HideInError(err)) }() // it can quote a value

	p = p.clone()
	if err := checkExternalNetworks(ctx, p.cli, p.stack); err != nil {
		return planned, err
	}
	if err := p.runSecretCommands(ctx); err != nil {
		return planned, err
	}
	if err := awaitData(ctx, p.session, p.opts.preview()); err != nil {
		return planned, err
	}
	if _, err := p.upload(ctx); err != nil {
		return planned, err
	}

	p.warnOfProductionHosts()
	warnOfSkippedMigrations(p.out, p.stack, p.before, p.scope.skippedMigrations)
	warnOfStaleEnvMounts(p.out, p.stack)
	p.images().warnOfDeletedDigests(ctx)

	review, err := p.reviewPlan(ctx, newConsent(p.opts, p.before))
	return Planned{p, review}, err
}

// clone returns a project that [Plan] may complete without changing p.
func (p Project) clone() Project {
	p.stack, p.notes = p.stack.Clone(), maps.Clone(p.notes)
	p.pending.byService = maps.Clone(p.pending.byService)
	return p
}

// runSecretCommands gives the secrets that come from a command their content, and then cleans all.
func (p Project) runSecretCommands(ctx context.Context) error {
	values, err := p.opts.Commands.Run(ctx, p.stack.SecretCommands())
	for secret, value := range values {
		p.stack.SetSecret(secret, value)
	}
	maskValues(p.cli, p.opts, p.before, p.stack)
	if err != nil {
		return err
	}
	return p.stack.CleanSecretVariables()
}

// upload gives the swarm the images and the files that it lacks, and makes the services use them. It finds the
// refusals, as of a port that is taken, before the user has waited for a build or for a large folder.
func (p Project) upload(ctx context.Context) ([]upload.Completed, error) {
	sender, err := p.newSender(ctx)
	if err == nil && !p.opts.onlyCompares {
		err = p.checkFolders(ctx, sender)
	}
	if err == nil && sender.HasUploads() {
		err = p.clone().findRefusals(ctx)
	}
	if err == nil {
		err = p.buildImages(ctx)
	}
	if err != nil {
		return nil, err
	}
	return p.sendFiles(ctx, sender)
}

func (p Project) buildImages(ctx context.Context) error {
	return p.images().build(ctx, func() error { return p.findRefusals(ctx) })
}

// findRefusals submits the stack to a copy of the swarm, with placeholders for what is yet to be built or sent.
func (p Project) findRefusals(ctx context.Context) error {
	if p.isDryRun || p.opts.onlyBuilds {
		return nil
	}

	// An operator may name no image of the swarm outside the stack's repository.
	for _, section := range p.stack.Builds() {
		for _, service := range build.Users(p.stack, section) {
			p.stack.Edit(service, func(spec *swarm.ServiceSpec) {
				if c := spec.TaskTemplate.ContainerSpec; !section.IsIgnored && cluster.IsSwarmImage(c.Image) {
					c.Image = cluster.StackImageName(p.stack.Name, service)
				}
			})
		}
	}

	_, _, err := p.cli.Preflight(ctx, func() error {
		_, err := p.submit(ctx, forRefusals, newConsent(p.opts, p.before))
		return err
	})
	return err
}

func checkExternalNetworks(ctx context.Context, cli command.Cli, stack *compose.Stack) error {
	for _, name := range stack.ExternalNetworks {
		if !container.NetworkMode(name).IsUserDefined() {
			continue // every node has it
		}

		found, err := cli.Client().NetworkInspect(ctx, name, client.NetworkInspectOptions{})
		if errdefs.IsNotFound(err) {
			return fmt.Errorf("network %q is declared as external, but could not be found. "+
				"You need to create a swarm-scoped network before the stack is deployed", name)
		}
		if err != nil {
			return err
		}
		if scope := found.Network.Scope; scope != "swarm" {
			return fmt.Errorf("network %q is declared as external, but it is not in the right scope: %q instead of %q",
				name, scope, "swarm")
		}
	}

	return nil
}

// suggestPrune adds the flag --prune to a refusal that is caused by a service which the files no longer have. For
// example, a renamed service needs the port that its old name still publishes.
func (p Project) suggestPrune(err error) error {
	if err == nil || !p.opts.ShowsProgress || p.scope.prunes || len(p.opts.Services) > 0 {
		return err
	}

	for _, f := range daemon.FindingsOf(err) {
		if r := f.Remedy; r.Action == shoalapi.ActionPrune && len(r.Targets) > 0 {
			return fmt.Errorf("%w\n%s is not part of this deploy: --prune removes it", err, r.Targets[0])
		}
	}
	return err
}
