package stack

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/amend"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

func (p *project) newRemoveCommand() *cobra.Command {
	cmd := managerCommand(&cobra.Command{
		Use:   "rm [OPTIONS] [SERVICE...]",
		Short: "Remove stopped services, and keep their volumes",
	})
	cmd.Flags().BoolP("force", "f", false, "Do not ask for confirmation")
	stops := cmd.Flags().BoolP("stop", "s", false, "Also remove the services that are running")

	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		services, err := p.findServices(cmd.Context(), cluster.RoleOperator, names)
		if err != nil {
			return err
		}

		survey, err := deploy.TakeSurvey(cmd.Context(), p.cli.Cli, p.name)
		if err != nil {
			return err
		}

		services = slices.DeleteFunc(services, func(s swarm.Service) bool {
			return !*stops && !isStopped(s.Spec) && !survey.IsDone(s.Spec.Name)
		})
		if len(services) == 0 {
			fmt.Fprintln(p.cli.Err(), "No stopped services. To remove others, add --stop.")
			return nil
		}
		return p.confirmAndRemove(cmd, services, "force")
	}
	return cmd
}

// removeNamed is `down SERVICE...`. As under Compose, the services that depend on them go too.
func (p *project) removeNamed(cmd *cobra.Command, names []string) error {
	if isSet(cmd.Flags(), "volumes") {
		return errors.New("--volumes applies only to the whole stack: leave it out,\n" +
			"and then use 'shoal --node NODE volume rm VOLUME'")
	}

	named, err := p.findServices(cmd.Context(), cluster.RoleOperator, names)
	if err != nil {
		return err
	}

	all, err := p.listDeployed(cmd.Context())
	if err != nil {
		return err
	}

	services := slices.DeleteFunc(all.list(), func(s swarm.Service) bool {
		return !hasService(named, s.Spec.Name) && !all.dependsOnAny(s, named)
	})
	if err := p.readStopTimeout(cmd.Flags(), services); err != nil {
		return err
	}
	return p.confirmAndRemove(cmd, services, "yes")
}

// confirmAndRemove removes services after a question, which the named flag skips.
func (p *project) confirmAndRemove(cmd *cobra.Command, services []swarm.Service, flag string) error {
	ctx := cmd.Context()
	if !p.cli.InDryRun() { // a role or the stack's protection may forbid the removal of only one of them
		if _, _, err := p.cli.Preflight(ctx, func() error { return p.removeServices(ctx, services) }); err != nil {
			return fmt.Errorf("%w\nNothing was removed", err)
		}
	}

	warnOfAdminSettings(ctx, p.cli, p.name, func(name string) bool { return hasService(services, name) })
	warnOfUncoveredPaths(ctx, p.cli, func(s swarm.Service) bool { return hasService(services, s.Spec.Name) })
	if !isSet(cmd.Flags(), flag) {
		question := fmt.Sprintf("Remove %s from stack %s? Volumes stay.", text.List(p.listNames(services)), p.name)
		if err := confirm(ctx, p.cli, question, "--"+flag); err != nil {
			return err
		}
	}

	if err := p.removeServices(ctx, services); err != nil {
		return err
	}
	printKeptRestrictions(ctx, p.cli, p.name)
	return nil
}

func (p *project) removeServices(ctx context.Context, services []swarm.Service) error {
	return p.endInOrder(ctx, services, func(s swarm.Service) error {
		fmt.Fprintln(p.cli.Out(), "Removing service", s.Spec.Name)
		ctx := daemon.WithSwitch(ctx, shoalapi.HeaderPlanned)
		if _, err := p.cli.Client().ServiceRemove(ctx, s.ID, client.ServiceRemoveOptions{}); !errdefs.IsNotFound(err) {
			return err
		}
		return nil
	})
}

// removeStack is `stack rm` with Compose's meaning: dependents go first, and external secrets and configs stay.
func (p *project) removeStack(cmd *cobra.Command, last lastCopies) error {
	ctx := cmd.Context()
	if mayBePreview(ctx, p.cli, p.name) { // the swarm removes it with all that it has
		return delegate(cmd, "stack rm", "--wait", "--", p.name)
	}

	all, err := p.listDeployed(ctx)
	if err != nil {
		return err
	}
	if err := p.readStopTimeout(cmd.Flags(), all.list()); err != nil {
		return err
	}

	external, err := p.findExternalObjects(ctx)
	if err != nil {
		return err
	}

	ctx = amend.WithHidden(last.keepSecrets(ctx, p.cli), external)
	ctx = context.WithValue(ctx, keysCheckedKey{}, true)
	if err := checkRemoval(ctx, p.cli, []string{p.name}); err != nil {
		return err
	}

	isRemoved := func(s swarm.Service) bool { return isInStack(s, p.name) }
	if isSet(cmd.Flags(), "yes") {
		warnOfUncoveredPaths(ctx, p.cli, isRemoved)
	} else if err := askAboutUncoveredPaths(ctx, p.cli, isRemoved); err != nil {
		return err
	}
	ctx = context.WithValue(ctx, pathsCheckedKey{}, true)

	first := all.list()
	if p.killAfter == nil { // `stack rm` takes the last stage, and reports the nodes that are down
		first = slices.DeleteFunc(first, func(s swarm.Service) bool { return len(all.listDependencies(s)) == 0 })
	}
	if err := p.removeServices(ctx, first); err != nil {
		return err
	}

	cmd.SetContext(ctx)
	return delegate(cmd, "stack rm", "--wait", "--", p.name)
}

// versionSuffix ends the name of a secret or config that a newer version has replaced.
var versionSuffix = regexp.MustCompile(`\.v\d+$`)

// findExternalObjects returns the IDs of the secrets and configs that have the stack's label, but that a deploy could
// not create again. It prints their names.
func (p *project) findExternalObjects(ctx context.Context) (ids []string, _ error) {
	stored, err := p.readDeployedOutline(ctx)
	if err != nil {
		return nil, err
	}

	// An external name may come from a variable that this client lacks, so whatever the files do not create counts.
	outlines := []compose.Outline{stored, p.readOutline(ctx)}
	keepIfExternal := func(kind, id, name string) {
		isExternal := slices.ContainsFunc(outlines, func(o compose.Outline) bool {
			own, hasExternal := o.SplitObjects(p.name, kind+"s")
			isOwn := slices.Contains(own, name) || slices.Contains(own, versionSuffix.ReplaceAllString(name, ""))
			return hasExternal && !isOwn
		})
		if isExternal {
			fmt.Fprintln(p.cli.Out(), "Keeping", kind, name)
			ids = append(ids, id)
		}
	}

	secrets, err := p.cli.Client().SecretList(ctx, client.SecretListOptions{Filters: deployed.Filter(p.name)})
	if err != nil {
		return nil, err
	}
	for _, s := range secrets.Items {
		keepIfExternal("secret", s.ID, s.Spec.Name)
	}

	configs, err := p.cli.Client().ConfigList(ctx, client.ConfigListOptions{Filters: deployed.Filter(p.name)})
	for _, c := range configs.Items {
		if cluster.RevisionNumber(&c.Spec) == 0 {
			keepIfExternal("config", c.ID, c.Spec.Name)
		}
	}
	return ids, err
}

// readDeployedOutline returns what the files of the latest revision declare, if the swarm has them.
func (p *project) readDeployedOutline(ctx context.Context) (compose.Outline, error) {
	all, err := deployed.Revisions(ctx, p.cli.Client(), p.name)
	if len(all) == 0 {
		return compose.Outline{}, err
	}

	// A damaged revision must not prevent the stack's removal.
	latest, _ := cluster.ParseRevision(&all[len(all)-1].Spec)
	files := (&compose.Bundle{Files: latest.Files, Attachments: latest.Attachments}).Options()
	files.IsComposeMode = true
	files.SetProjectName(p.name)
	outline, _ := compose.ReadOutline(files)
	return outline, nil
}
