package deploy

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/docker/cli/cli/compose/convert"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/build"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
)

// Build makes the images that a deploy would, which then finds them. It changes no service.
func Build(ctx context.Context, cli *dryrun.Cli, opts Options) (err error) {
	defer func() { err = cli.HideInError(err) }() // it can quote a value

	opts.onlyBuilds = true
	p, err := loadForImages(ctx, cli, opts)
	if err != nil {
		return err
	}
	if err := p.runSecretCommands(ctx); err != nil {
		return err
	}
	if err := p.buildImages(ctx); err != nil {
		return err
	}

	for _, spec := range p.stack.Services {
		if image := cluster.ImageOf(&spec); cluster.SwarmImageID(image) != "" {
			p.pending.set(spec.Name, image, "")
		}
	}
	return p.pending.write()
}

// build gives each service that is built its image. It calls checkFirst before it builds, so that a refusal does not
// come after a long build.
func (m images) build(ctx context.Context, checkFirst func() error) error {
	secrets := m.stack.TakeBuildSecrets()
	if err := m.chooseRegistryImages(ctx); err != nil {
		return err
	}
	if m.opts.HasNoFolder {
		return m.keepBuilds()
	}

	if !slices.ContainsFunc(m.stack.Builds(), func(b *compose.Build) bool { return !b.IsIgnored }) {
		return nil
	}

	plan, err := build.Prepare(ctx, m.cli, build.Options{
		Stack:    m.stack,
		Deployed: m.pending.applyBuilds(),
		Secrets:  secrets,
		Withheld: withheldFiles(m.opts, m.stack),
		NoCache:  m.opts.NoCache,
		Pull:     m.opts.Pull,

		OnlyCompares:    m.opts.onlyCompares,
		VariablesNumber: m.opts.Compose.Stored.Number,
	})
	if err != nil || slices.ContainsFunc(plan.Jobs, func(j *build.Job) bool { return j.Image == nil }) {
		err = cmp.Or(checkFirst(), err)
	}
	if err == nil && !m.isDryRun {
		err = plan.Run(ctx, m.out.Printer)
		if err != nil && ctx.Err() == nil {
			err = explainRestrictedBuild(m.opts, err)
		}
	}
	if err != nil && ctx.Err() != nil {
		fmt.Fprintln(m.cli.Err(), "Interrupted: no service has been changed.")
	}
	if err != nil {
		return err
	}

	for _, job := range plan.Jobs {
		for _, service := range job.Services {
			repository := cluster.StackImageName(m.stack.Name, service)
			if job.Image != nil {
				m.useBuild(service, repository+"@"+job.Image.ID, job.Image.Platforms())
				continue
			}

			// Only a dry run lacks the image.
			m.notes.add(m.stack.Name+"_"+service, "its image would be built")
			image, platforms := m.before.Build(service)
			cannotCompare := m.opts.onlyCompares && job.IsRemote()
			if image == "" || !cannotCompare {
				image = repository + "@" + job.Source
			}
			m.useBuild(service, image, platforms)
		}
	}

	return nil
}

// keepBuilds gives each service with a build section the image that was built for it last.
func (m images) keepBuilds() error {
	images := map[string]string{}
	for _, section := range m.stack.Builds() {
		image, _ := m.before.Build(section.Service)
		if image == "" && !section.IsIgnored {
			return section.Position().Errorf("service %s has not been built, and the console has no files to build "+
				"it from: run 'shoal deploy' in its folder", section.Service)
		}

		for _, service := range build.Users(m.stack, section) {
			images[service] = section.Service
		}
	}

	for service, builtFor := range images {
		if image, platforms := m.before.Build(builtFor); image != "" {
			m.notes.add(m.stack.Name+"_"+service, "keeps the image that was built last")
			m.useBuild(service, cluster.StackImageName(m.stack.Name, service)+"@"+cluster.SwarmImageID(image), platforms)
		}
	}

	return nil
}

// useBuild makes a service run an image of the swarm, on the nodes of its platforms.
func (m images) useBuild(service, image string, platforms []swarm.Platform) {
	m.stack.Edit(service, func(spec *swarm.ServiceSpec) {
		task := &spec.TaskTemplate
		if cluster.IsSwarmImage(task.ContainerSpec.Image) { // the file names none
			spec.Labels[convert.LabelImage] = cluster.StackImageName(m.stack.Name, service)
		}

		// Another tag does not change a build, so the plan must not show one.
		old := m.before.Services[spec.Name].Spec
		written, recorded := spec.Labels[convert.LabelImage], old.Labels[convert.LabelImage]
		if image == cluster.ImageOf(&old) && recorded != "" && written != recorded {
			spec.Labels[convert.LabelImage] = recorded
			if m.opts.Compose.IsComposeMode && !cluster.IsSwarmImage(written) {
				m.out.Warnf("%s keeps its build, although its image is now %s. For the registry's image, run "+
					"'shoal compose pull' and deploy. For the previous release, run 'shoal stack rollback %s'",
					service, written, m.stack.Name)
			}
		}

		task.ContainerSpec.Image = image
		if len(task.Placement.Platforms) == 0 {
			task.Placement.Platforms = compose.PlacementPlatforms(platforms...)
		}
	})
}
