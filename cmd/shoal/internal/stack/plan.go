package stack

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/build"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/text"
)

// errNothingToConfirm ends a deploy with --plan whose plan is empty. It is no failure.
var errNothingToConfirm = errors.New("nothing would change")

// checkBeforeBuilds finds the swarm's refusals, as of a port that is taken, before the user has waited for a build.
func (d *deployment) checkBeforeBuilds(ctx context.Context) error {
	builds := slices.ContainsFunc(d.stack.Builds(), func(b *compose.Build) bool { return !b.IsIgnored })
	if !builds || d.isDryRun || d.isBundle {
		return nil
	}

	// An operator may name no image of the swarm outside the stack's repository.
	for _, section := range d.stack.Builds() {
		for _, service := range build.Users(d.stack, section) {
			d.stack.Edit(service, func(spec *swarm.ServiceSpec) {
				if c := spec.TaskTemplate.ContainerSpec; !section.IsIgnored && cluster.IsSwarmImage(c.Image) {
					c.Image = cluster.StackImageName(d.stack.Name, service)
				}
			})
		}
	}

	d.skipsRegistry, d.isIncomplete = true, true
	_, _, err := d.cli.Preflight(d.cmd, func() error { return d.apply(ctx) })
	d.skipsRegistry, d.isIncomplete = false, false
	return err
}

// fillInUnmade gives a container a stand-in for an image that is yet to be built, and leaves out its binds, which may
// yet become copies. A dry run accepts any digest.
func fillInUnmade(c *swarm.ContainerSpec) {
	if cluster.IsSwarmImage(c.Image) && cluster.SwarmImageID(c.Image) == "" {
		c.Image += "@sha256:" + strings.Repeat("0", 64)
	}
	c.Mounts = slices.DeleteFunc(c.Mounts, func(m mount.Mount) bool { return m.Type == mount.TypeBind })
}

// checkPlan applies the stack to a copy of the swarm, and shows the changes if the command calls for that.
func (d *deployment) checkPlan() error {
	d.cli.NoteOnServices(d.notes)
	if isSet(d.flags, "plan") {
		return d.confirmPlan()
	}

	// Only a tag that has moved makes a change that the plan cannot show without the registry.
	d.skipsRegistry = !d.isShort || d.resolve != resolveAlways
	changes, ok, err := d.cli.Preflight(d.cmd, func() error { return d.apply(d.cmd.Context()) })
	d.skipsRegistry = false
	if err != nil || !ok || !d.isShort {
		return err
	}

	d.hasShownPlan, d.isUnchanged = true, len(changes) == 0
	for _, s := range d.current {
		d.isUnchanged = d.isUnchanged && !isUpdating(&s) && !updateFailed(&s)
	}

	if !isSet(d.flags, "quiet") {
		dryrun.PrintOutline(d.cli.Out(), changes)
	}
	if left := d.leftovers(); len(left) > 0 && !isSet(d.flags, "prune") {
		line := "Not part of this deploy, and kept without --prune: " + text.List(left)
		d.progress.Printf("%s", progress.Wrap(line, "  "))
	}
	return nil
}

// confirmPlan shows the whole plan, and returns an error unless the user agrees.
func (d *deployment) confirmPlan() error {
	apply := func(cmd *cobra.Command, _ []string) error { return d.apply(cmd.Context()) }
	changes, err := d.cli.DryRun(d.cmd, nil, apply)
	if err != nil {
		return err
	}

	dryrun.PrintChanges(d.cli.Out(), changes, dryrun.Planned)
	if len(changes) == 0 {
		return errNothingToConfirm
	}

	d.hasShownPlan = d.isShort
	fmt.Fprint(d.cli.Out(), "\nDeploy? [y/N] ")
	if yes, err := prompt.ReadYes(d.cmd.Context(), d.cli.In()); yes || err != nil {
		return err
	}

	return errors.New("not deployed")
}
