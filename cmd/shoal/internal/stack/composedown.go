package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/volume"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/check"
)

func (p *project) newDownCommand() *cobra.Command {
	cmd := managerCommand(&cobra.Command{
		Use:   "down [OPTIONS] [SERVICE...]",
		Short: "Remove the stack, and keep its data",
		Long: `Remove the stack after a question, and wait until its tasks have stopped.
External secrets and configs stay. If you name services, Shoal removes only
those services and their dependents.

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

	var plan shoalapi.OperationPlan
	if exists {
		plan, err = p.operator().planRemoval(ctx, r)
		if err != nil {
			return err
		}
	}

	var doomed []volume.OnNode
	var kept []swarm.Secret
	if r.Removal.DeletesVolumes && !removesPreview(plan) {
		doomed, err = p.chooseVolumes(ctx)
		if err == nil && !exists { // otherwise they go with the stack
			kept, err = p.listKeptSecrets(ctx)
		}
		if err != nil {
			return fmt.Errorf("%w\nNothing was removed", err)
		}
	}
	if !exists && len(doomed)+len(kept) == 0 {
		fmt.Fprintf(p.cli.Err(), "Stack %s is not deployed.\n", p.name)
		return nil
	}

	if !isSet(cmd.Flags(), "yes") {
		if err := confirm(ctx, p.cli, describeKeptSecrets(kept)+wordRemoval(plan, p.name, doomed), "--yes"); err != nil {
			return err
		}
	}
	if exists {
		if err := p.operator().remove(ctx, r, true); err != nil {
			return err
		}
	}
	if err := p.deleteVolumes(ctx, doomed); err != nil {
		return err // the data that is left may need its keys
	}
	return p.deleteSecrets(ctx, kept)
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
func wordRemoval(plan shoalapi.OperationPlan, stack string, doomed []volume.OnNode) string {
	if removesPreview(plan) {
		return "Remove preview " + stack + " with its volumes?"
	}
	if len(doomed) == 0 {
		var notes strings.Builder
		for _, f := range plan.Findings {
			if f.Code == check.LostCheckpoints || f.Code == check.LostRevisions {
				printFinding(&notes, "", f)
			}
		}
		return notes.String() + "Remove stack " + stack + "? Its volumes stay."
	}

	question := "This deletes the data of:\n"
	for _, v := range doomed {
		question += "  " + v.Name + " on " + v.Node + "\n"
	}
	return question + "Remove stack " + stack + " and these volumes?"
}

// chooseVolumes returns the volumes that --volumes deletes, and names the stack's others.
func (p *project) chooseVolumes(ctx context.Context) ([]volume.OnNode, error) {
	stack, err := p.load(ctx)
	if err != nil {
		return nil, err
	}

	running, err := p.cli.Client().ServiceList(ctx, client.ServiceListOptions{})
	if err != nil {
		return nil, err
	}

	isOwn := matchOwnVolumes(p.name, stack.Services, running.Items)
	found, err := volume.FindOfStack(ctx, p.cli.Cli, p.name, isOwn) // a dry run's copy has no volumes
	if errdefs.IsPermissionDenied(err) {
		return nil, errors.New("deleting volumes requires the admin role: leave out --volumes, or ask an admin")
	}

	return slices.DeleteFunc(found, func(v volume.OnNode) bool {
		if !isOwn(v.Name) {
			fmt.Fprintf(p.cli.Out(), "Keeping volume %s on %s\n  To delete it: shoal --node %[2]s volume rm %[1]s\n",
				v.Name, v.Node)
		}
		return !isOwn(v.Name)
	}), err
}

// slotInVolumeName matches what follows the service in a slot volume's name. A global service's slots are node IDs.
var slotInVolumeName = regexp.MustCompile(`^\.(\d+|[0-9a-z]{25})\.[^@]+$`)

// matchOwnVolumes returns a test for the named volumes and the slot volumes of the services in a stack's files. It
// fails for a volume that any service mounts as an external one, or from outside the stack, and for an anchor: the
// host folder stays, so the swarm must remember its node.
func matchOwnVolumes(stack string, inFiles []swarm.ServiceSpec, running []swarm.Service) func(name string) bool {
	specs := slices.Clone(inFiles)
	for _, s := range running {
		specs = append(specs, s.Spec)
	}

	named, foreign := map[string]bool{}, map[string]bool{}
	for i, spec := range specs {
		for _, m := range cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts {
			owner := cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).Labels[cluster.LabelStack]
			if owner != stack || spec.Labels[cluster.LabelStack] != stack {
				foreign[m.Source] = true
			} else if i < len(inFiles) { // in a deployed spec, a ./ mount looks the same
				named[m.Source] = true
			}
		}
	}

	return func(name string) bool {
		name, _, _ = strings.Cut(name, "@") // what a move has set aside goes with its volume
		isOfSlot := slices.ContainsFunc(inFiles, func(s swarm.ServiceSpec) bool {
			rest, isOfService := strings.CutPrefix(name, s.Name)
			return isOfService && slotInVolumeName.MatchString(rest)
		})
		return (named[name] || isOfSlot) && !foreign[name] && !cluster.IsAnchor(name)
	}
}

func (p *project) deleteVolumes(ctx context.Context, doomed []volume.OnNode) error {
	var errs []error
	for _, v := range doomed {
		if p.cli.InDryRun() {
			dryrun.Note(p.cli, "- volume "+v.Name+" on "+v.Node)
			continue
		}

		fmt.Fprintf(p.cli.Out(), "Removing volume %s on %s\n", v.Name, v.Node)
		if err := v.Delete(ctx, p.cli); err != nil {
			errs = append(errs, fmt.Errorf("volume %s on %s: %w", v.Name, v.Node, err))
		}
	}
	return errors.Join(errs...)
}

// listKeptSecrets returns the secrets of the project's files that an earlier removal has left for the stack's data.
func (p *project) listKeptSecrets(ctx context.Context) ([]swarm.Secret, error) {
	own, _ := p.readOutline(ctx).SplitObjects(p.name, "secrets")
	secrets, err := p.cli.Client().SecretList(ctx, client.SecretListOptions{Filters: deployed.Filter(p.name)})
	return slices.DeleteFunc(secrets.Items, func(s swarm.Secret) bool { return !slices.Contains(own, s.Spec.Name) }), err
}

// describeKeptSecrets returns the lines that precede the question whether to delete them.
func describeKeptSecrets(kept []swarm.Secret) (lines string) {
	for _, s := range kept {
		lines += "This deletes secret " + s.Spec.Name + ".\n"
	}
	return lines
}

func (p *project) deleteSecrets(ctx context.Context, kept []swarm.Secret) error {
	for _, s := range kept {
		fmt.Fprintln(p.cli.Out(), "Removing secret", s.Spec.Name)
		if _, err := p.cli.Client().SecretRemove(ctx, s.ID, client.SecretRemoveOptions{}); err != nil {
			return fmt.Errorf("secret %s: %w", s.Spec.Name, err)
		}
	}
	return nil
}
