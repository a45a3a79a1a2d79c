package stack

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/lib/text"
)

func (p *project) newDownCommand() *cobra.Command {
	cmd := managerCommand(&cobra.Command{
		Use:   "down [OPTIONS] [SERVICE...]",
		Short: "Remove the stack, and keep its data",
		Long: `Remove the stack, and wait until its tasks have stopped. Shoal asks first if
that deletes something for good. External secrets and configs stay, and so does
a running service of an inactive profile. If you name services, Shoal removes
only those services and their dependents.

--volumes also deletes the files' named volumes and the anonymous ones, on all
nodes. External volumes, those that another stack mounts, the data of ./ mounts
and backups stay.`,
		RunE: func(cmd *cobra.Command, names []string) error {
			if err := p.checkOrigin(cmd.Context()); err != nil {
				return err
			}
			if len(names) > 0 {
				return p.removeNamed(cmd, names)
			}
			return p.runDown(cmd)
		},
	})
	addStopTimeoutFlag(cmd.Flags())
	cmd.Flags().BoolP("volumes", "v", false, "Also delete its volumes, with their data")
	cmd.Flags().BoolP("yes", "y", false, "Do not ask for confirmation")
	cmd.Flags().StringSlice("allow", nil, `With "secrets", delete variables whose files are missing`)
	cmd.Flags().Bool("remove-orphans", false, "Also remove the services that are not in the files (always so)")
	return cmd
}

// checkOrigin keeps the folder of an unrelated project from removing a stack that only has the same name.
func (p *project) checkOrigin(ctx context.Context) error {
	if err := p.find(); err != nil {
		return err
	}
	if given, _ := p.flags.GetString("project-name"); given != "" || !p.hasFolder() {
		return nil
	}
	return deploy.CheckOrigin(ctx, p.cli, p.name, p.files.Files[0])
}

func (p *project) runDown(cmd *cobra.Command) error {
	ctx := cmd.Context()
	if err := p.find(); err != nil {
		return err
	}
	if err := daemon.CheckRole(ctx, p.cli, cluster.RoleOperator, p.name); err != nil {
		return err
	}

	exists, err := p.isDeployed(ctx)
	if err != nil {
		return err
	}

	r, err := p.newDownRequest(ctx, cmd.Flags())
	if err != nil {
		return err
	}
	if err := p.spareInactive(ctx, &r); err != nil {
		return err
	}
	if r.Removal.OnlyServices && len(r.Services) == 0 { // without names, the request would be for all
		return nil
	}

	// A preview goes with all its volumes, so its removal needs no files.
	var filesErr error
	if r.Removal.DeletesVolumes {
		r.Removal.Declared, filesErr = p.listOwnObjects(ctx)
	}

	var plan shoalapi.OperationPlan
	if exists || r.Removal.DeletesVolumes {
		plan, err = p.operator().planRemoval(ctx, r)
	}
	switch {
	case err != nil:
		return err
	case filesErr != nil && !removesPreview(plan):
		return fmt.Errorf("%w\nNothing was removed", filesErr)
	case len(plan.Stages) == 0:
		printNotes(p.cli.Out(), plan.Findings)
		fmt.Fprintf(p.cli.Err(), "Stack %s is not deployed.\n", p.name)
		return nil
	}

	if !isSet(cmd.Flags(), "yes") && (r.Removal.DeletesVolumes || slices.ContainsFunc(plan.Findings, isLoss)) {
		if err := confirm(ctx, p.cli, wordRemoval(plan, p.name), "--yes"); err != nil {
			return err
		}
	}

	return p.operator().remove(ctx, r, true)
}

// isLoss reports whether a finding names something that a removal deletes, and that no deploy brings back.
func isLoss(f shoalapi.PlanFinding) bool {
	return f.Code == check.LostRevisions || f.Code == check.AdminSettings
}

// spareInactive narrows a stack's removal to the other services, if one of an inactive profile has replicas. As in
// Compose, that one keeps running, and so its stack stays.
func (p *project) spareInactive(ctx context.Context, r *shoalapi.OperationRequest) error {
	if !p.hasFolder() { // without a file, Compose removes everything
		return nil
	}

	inactive, err := p.listInactive(ctx)
	if err != nil || len(inactive) == 0 {
		return err
	}

	all, err := p.listDeployed(ctx)
	if err != nil {
		return err
	}

	var spared, others []string
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if s := all[name]; slices.Contains(inactive, p.shorten(name)) && !cluster.IsStopped(&s.Spec) {
			spared = append(spared, p.shorten(name))
		} else {
			others = append(others, name)
		}
	}

	const advice = "To remove the whole stack, add --profile '*' before 'down'"
	if len(spared) == 0 {
		return nil
	}
	if r.Removal.DeletesVolumes {
		return fmt.Errorf("--volumes applies only to the whole stack, but the profile of %s is not active.\n%s",
			text.List(spared), advice)
	}

	fmt.Fprintf(p.cli.Err(), "Keeping %s, whose profile is not active.\n%s.\n", text.List(spared), advice)
	r.Services, r.Removal = others, shoalapi.Removal{OnlyServices: true}
	return nil
}

func (p *project) newDownRequest(ctx context.Context, flags *pflag.FlagSet) (r shoalapi.OperationRequest, err error) {
	r = p.newRequest(cluster.OperationRemove, nil)
	r.KillAfter, r.Removal.DeletesVolumes = readStopTimeout(flags), isSet(flags, "volumes")
	r.Allow, _ = flags.GetStringSlice("allow")

	r.Removal.Folder, err = p.describeFolder(ctx)
	if err != nil {
		return r, err
	}

	r.Removal.ExternalSecrets, r.Removal.ExternalConfigs, err = p.findExternalObjects(ctx)
	return r, err
}

func removesPreview(plan shoalapi.OperationPlan) bool {
	return len(plan.Stages) > 0 && plan.Stages[0][0].Object == cluster.KindPreview
}

// isDeployed reports whether the stack has a service or a revision.
func (p *project) isDeployed(ctx context.Context) (bool, error) {
	services, err := deployed.Services(ctx, p.cli.Client(), p.name)
	if err != nil || len(services) > 0 {
		return err == nil, err
	}

	revisions, err := deployed.Revisions(ctx, p.cli.Client(), p.name)
	return len(revisions) > 0, err
}

// wordRemoval returns the question before a stack's removal.
func wordRemoval(plan shoalapi.OperationPlan, stack string) string {
	if removesPreview(plan) {
		return "Remove preview " + stack + " with its volumes?"
	}

	var notes, volumes strings.Builder
	isDeployed := false
	for _, step := range slices.Concat(plan.Stages...) {
		isDeployed = isDeployed || step.Object == cluster.KindStack
		switch {
		case step.Object == cluster.KindVolume:
			fmt.Fprintf(&volumes, "  %s on %s\n", step.Name, daemon.Printable(step.Node))
		case step.Object == cluster.KindSecret && !isDeployed: // an earlier removal has kept it
			fmt.Fprintf(&notes, "This deletes secret %s.\n", step.Name)
		}
	}
	if volumes.Len() > 0 {
		return fmt.Sprintf("%sThis deletes the data of:\n%sRemove stack %s and these volumes?", &notes, &volumes, stack)
	}

	for _, f := range plan.Findings {
		if isForQuestion(f) && isLoss(f) {
			printFinding(&notes, "", f)
		}
	}
	return notes.String() + "Remove stack " + stack + "? Its volumes stay."
}

// listOwnObjects returns what the project's files declare, and do not take from outside the stack.
func (p *project) listOwnObjects(ctx context.Context) (own shoalapi.DeclaredObjects, _ error) {
	stack, err := p.load(ctx)
	if err != nil {
		return own, err
	}

	var external []string
	for _, spec := range stack.Services {
		own.Services = append(own.Services, spec.Name)
		for _, m := range spec.TaskTemplate.ContainerSpec.Mounts {
			if cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).Labels[cluster.LabelStack] == p.name {
				own.Volumes = append(own.Volumes, m.Source)
			} else {
				external = append(external, m.Source)
			}
		}
	}

	own.Volumes = slices.DeleteFunc(own.Volumes, func(name string) bool { return slices.Contains(external, name) })
	return own, nil
}
