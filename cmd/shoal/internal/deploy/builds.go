package deploy

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/docker/cli/cli/compose/convert"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/build"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/internal/cluster"
)

// buildImages gives each service that is built its image.
func (d *Deployment) buildImages(ctx context.Context) error {
	secrets := d.stack.TakeBuildSecrets()
	if err := d.chooseRegistryImages(ctx); err != nil {
		return err
	}
	if d.opts.HasNoFolder {
		return d.keepBuilds()
	}

	d.inputs = append(d.inputs, func() []string { return build.Inputs(context.WithoutCancel(ctx), d.stack) })
	if !slices.ContainsFunc(d.stack.Builds(), func(b *compose.Build) bool { return !b.IsIgnored }) {
		return nil
	}

	plan, err := build.Prepare(ctx, d.cli, build.Options{
		Stack:    d.stack,
		Deployed: d.withPendingBuilds(),
		Secrets:  secrets,
		Withheld: d.withheldFiles(),
		NoCache:  d.opts.NoCache,
		Pull:     d.opts.Pull,

		OnlyCompares:    d.onlyCompares,
		VariablesNumber: d.opts.Compose.Stored.Number,
	})
	if err != nil || slices.ContainsFunc(plan.Jobs, func(j *build.Job) bool { return j.Image == nil }) {
		err = cmp.Or(d.checkBeforeBuilds(ctx), err)
	}
	if err == nil && !d.isDryRun {
		err = plan.Run(ctx, d.progress)
		if err != nil && ctx.Err() == nil {
			err = d.explainRestrictedBuild(err)
		}
	}
	if err != nil && ctx.Err() != nil {
		fmt.Fprintln(d.cli.Err(), "Interrupted: no service has been changed.")
	}
	if err != nil {
		return err
	}

	for _, job := range plan.Jobs {
		for _, service := range job.Services {
			repository := cluster.StackImageName(d.stack.Name, service)
			if job.Image != nil {
				d.useBuild(service, repository+"@"+job.Image.ID, job.Image.Platforms())
				continue
			}

			// Only a dry run lacks the image.
			d.note(d.stack.Name+"_"+service, "its image would be built")
			image, platforms := d.deployedBuild(service)
			cannotCompare := d.onlyCompares && job.IsRemote()
			if image == "" || !cannotCompare {
				image = repository + "@" + job.Source
			}
			d.useBuild(service, image, platforms)
		}
	}

	if !d.onlyBuilds && !d.onlyCompares {
		d.warnOfHiddenFiles(ctx, plan.Jobs)
	}
	return nil
}

// keepBuilds gives each service with a build section the image that was built for it last.
func (d *Deployment) keepBuilds() error {
	images := map[string]string{}
	for _, section := range d.stack.Builds() {
		image, _ := d.deployedBuild(section.Service)
		if image == "" && !section.IsIgnored {
			return section.Position().Errorf("service %s has not been built, and the console has no files to build "+
				"it from: run 'shoal deploy' in its folder", section.Service)
		}

		for _, service := range build.Users(d.stack, section) {
			images[service] = section.Service
		}
	}

	for service, builtFor := range images {
		if image, platforms := d.deployedBuild(builtFor); image != "" {
			d.note(d.stack.Name+"_"+service, "keeps the image that was built last")
			d.useBuild(service, cluster.StackImageName(d.stack.Name, service)+"@"+cluster.SwarmImageID(image), platforms)
		}
	}

	return nil
}

// deployedBuild returns the image and the platforms of a deployed service, or nothing unless the image is the swarm's.
func (d *Deployment) deployedBuild(service string) (image string, platforms []swarm.Platform) {
	task := d.current[d.stack.Name+"_"+service].Spec.TaskTemplate
	if task.ContainerSpec == nil || cluster.SwarmImageID(task.ContainerSpec.Image) == "" {
		return "", nil
	}
	if task.Placement != nil {
		platforms = task.Placement.Platforms
	}
	return task.ContainerSpec.Image, platforms
}

// useBuild makes a service run an image of the swarm, on the nodes of its platforms.
func (d *Deployment) useBuild(service, image string, platforms []swarm.Platform) {
	d.stack.Edit(service, func(spec *swarm.ServiceSpec) {
		task := &spec.TaskTemplate
		if cluster.IsSwarmImage(task.ContainerSpec.Image) { // the file names none
			spec.Labels[convert.LabelImage] = cluster.StackImageName(d.stack.Name, service)
		}

		// Another tag does not change a build, so the plan must not show one.
		old := d.current[spec.Name].Spec
		written, recorded := spec.Labels[convert.LabelImage], old.Labels[convert.LabelImage]
		if image == cluster.ImageOf(&old) && recorded != "" && written != recorded {
			spec.Labels[convert.LabelImage] = recorded
			if d.isComposeMode() && !cluster.IsSwarmImage(written) {
				d.progress.Warnf("%s keeps its build, although its image is now %s. For the registry's image, run "+
					"'shoal compose pull' and deploy. For the previous release, run 'shoal stack rollback %s'",
					service, written, d.stack.Name)
			}
		}

		task.ContainerSpec.Image = image
		if len(task.Placement.Platforms) == 0 {
			task.Placement.Platforms = compose.PlacementPlatforms(platforms...)
		}
	})
}
