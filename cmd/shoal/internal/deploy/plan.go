package deploy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/build"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// ErrNothingToConfirm ends a deploy that asks, if its plan is empty. It is no failure.
var ErrNothingToConfirm = errors.New("nothing would change")

// checkBeforeBuilds finds the swarm's refusals, as of a port that is taken, before the user has waited for a build.
func (d *Deployment) checkBeforeBuilds(ctx context.Context) error {
	if d.isDryRun || d.onlyBuilds {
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

	_, _, err := d.cli.Preflight(ctx, func() error {
		_, err := d.submit(ctx, forRefusals)
		return err
	})
	return err
}

// fillInUnmade gives a container stand-ins for an image that is yet to be built, and for its binds, which may
// yet become copies. A dry run accepts any digest.
func fillInUnmade(c *swarm.ContainerSpec) {
	if cluster.IsSwarmImage(c.Image) && cluster.SwarmImageID(c.Image) == "" {
		c.Image += "@sha256:" + strings.Repeat("0", 64)
	}
	for i, m := range c.Mounts {
		if m.Type == mount.TypeBind { // without a mount there, the image's VOLUME would take its place
			c.Mounts[i] = mount.Mount{Type: mount.TypeTmpfs, Target: m.Target}
		}
	}
}

// checkPlan submits the stack to a copy of the swarm, and shows the changes if the options call for that.
func (d *Deployment) checkPlan(ctx context.Context) error {
	d.cli.NoteOnServices(d.notes)

	mayAsk := d.opts.Ask != nil && d.isComposeMode()
	needsPlan := d.opts.ShowsProgress || mayAsk
	switch {
	case d.isDryRun:
		return nil
	case d.opts.Confirms:
		return d.confirmPlan(ctx)
	case !needsPlan && !d.hasLargeFiles(): // a refusal changes nothing
		return nil
	case d.opts.ShowsProgress && d.tryRepeat(ctx):
		d.showOutline(nil, nil)
		return nil
	}

	// Only a tag that has moved makes a change that the plan cannot show without the registry.
	p := forOutline
	asksAlways := func(s swarm.ServiceSpec) bool { return d.chooseResolve(&s) == ResolveAlways }
	if d.opts.ShowsProgress && slices.ContainsFunc(d.stack.Services, asksAlways) {
		p = forReal
	}

	planned, changes, ok, err := d.planForUser(ctx, func() (shoalapi.Submitted, error) { return d.submit(ctx, p) })
	if err != nil || !ok {
		return err
	}

	if hasChanged, err := d.offerLoopback(ctx, planned.OpenDatabases); err != nil {
		return err
	} else if hasChanged {
		return d.checkPlan(ctx)
	}

	if d.opts.ShowsProgress {
		d.showOutline(changes, planned.Stages)
		d.showPlanNotes(planned)
	}

	d.showHandChanges(planned.ChangesByHand)
	return d.confirmLosses(ctx, planned.Findings)
}

func (d *Deployment) showOutline(changes []shoalapi.DryRunChange, stages []shoalapi.Stage) {
	d.hasShownPlan, d.hasEmptyPlan = true, len(changes) == 0
	if !d.opts.IsQuiet {
		dryrun.PrintOutline(d.cli.Out(), changes)
		d.printStages(d.cli.Out(), stages)
	}
	if left := d.leftovers(); len(left) > 0 && !d.opts.Prune && len(d.opts.Services) == 0 && d.redeploy == nil {
		line := "Not part of this deploy, and kept without --prune: " + text.List(left)
		d.progress.Printf("%s", progress.Wrap(line, "  "))
	}
}

// confirmPlan shows the whole plan, and returns an error unless the user agrees.
func (d *Deployment) confirmPlan(ctx context.Context) error {
	var planned shoalapi.Submitted
	changes, err := d.cli.DryRun(ctx, func() (err error) {
		planned, err = d.submit(ctx, forReal)
		return err
	})
	if err != nil {
		return err
	}

	if hasChanged, err := d.offerLoopback(ctx, planned.OpenDatabases); err != nil {
		return err
	} else if hasChanged {
		return d.confirmPlan(ctx)
	}

	d.printFindings(planned.Findings)
	dryrun.PrintChanges(ctx, d.cli.Out(), changes, dryrun.Planned)
	if len(changes) == 0 {
		d.showLimitations(planned)
		return ErrNothingToConfirm
	}

	d.showHandChanges(planned.ChangesByHand)
	d.printStages(d.cli.Out(), planned.Stages)
	d.showPlanNotes(planned)
	d.hasShownPlan = d.opts.ShowsProgress
	fmt.Fprint(d.cli.Out(), "\nDeploy? [y/N] ")
	if yes, err := prompt.ReadYes(ctx, d.cli.In()); yes || err != nil {
		return err
	}

	return errors.New("not deployed")
}

// printStages prints the order of a rollout, if it has one.
func (d *Deployment) printStages(w io.Writer, stages []shoalapi.Stage) {
	if len(stages) < 2 || !d.isComposeMode() {
		return
	}

	for i, stage := range stages {
		title := string(stage.Name)
		if stage.Name == cluster.StageSteps {
			title = "hooks and migrations"
		}

		line := fmt.Sprintf("Stage %d, %s: %s", i+1, title, strings.Join(stage.Services, ", "))
		fmt.Fprintln(w, progress.Wrap(line, "    "))
	}
}
