package deploy

import (
	"cmp"
	"context"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/internal/cluster"
)

// swarmLookupTimeout bounds the wait for a swarm in commands that also work without one.
const swarmLookupTimeout = 5 * time.Second

// FileOptions returns the options with which [Deployment.Load] would read the stack's files. Commands that only
// read the files use it to agree with a deploy. If no swarm answers, the stack counts as new.
func (d *Deployment) FileOptions(ctx context.Context) (compose.Options, error) {
	defer d.cli.EndMasking() // `compose config` prints values on purpose

	if err := d.findFiles(ctx); err != nil {
		return compose.Options{}, err
	}

	whileLoading := ctx
	ctx, cancel := context.WithTimeout(ctx, swarmLookupTimeout)
	defer cancel()

	if err := d.readSwarm(ctx); err != nil {
		if ctx.Err() != nil {
			d.progress.Warnf("the swarm does not answer, so the files are read as for a new stack")
		}
		return d.opts.FileOptionsOfNewStack(), nil
	}
	if err := d.readVariables(ctx); err != nil { // a viewer may still check the files
		d.progress.Warnf("the files are read without the stored variables: %v", err)
	}

	d.chooseMode()
	d.describeDeployed()
	d.opts.Compose.MeansProjectPath = d.matchProjectPaths(whileLoading)
	return d.opts.Compose, nil
}

// FileOptionsOfNewStack returns the options with which a first deploy reads the files.
func (o Options) FileOptionsOfNewStack() compose.Options {
	d := Deployment{opts: o}
	d.chooseMode()
	return d.opts.Compose
}

// modeOf returns the compatibility mode of a stack that has these services.
func modeOf(services map[string]swarm.Service) compose.Mode {
	for _, s := range services {
		if cluster.IsComposeMode(s.Spec.Labels) {
			return compose.ModeCompose
		}
	}
	return compose.ModeSwarm
}

// chooseMode decides the compatibility mode, and the defaults that follow from it, for every way to deploy or check a
// project. The mode is the requested one, or else the deployed stack's, or else [Options.FirstMode].
func (d *Deployment) chooseMode() {
	usual := d.opts.FirstMode
	if len(d.current) > 0 {
		usual = modeOf(d.current)
	}

	opts := &d.opts.Compose
	opts.IsComposeMode = cmp.Or(d.opts.Mode, usual) == compose.ModeCompose
	if opts.IsComposeMode {
		opts.SetProjectName(d.opts.Stack)
		return
	}

	d.opts.RunsJobs = d.opts.RunsJobs || d.opts.RunsJobsInSwarmMode
	if len(d.current) > 0 && !d.opts.InsistsOnBuild && !hasBuiltImage(d.current) {
		opts.Build = false // the stack runs what its files name as `image`, and a build would replace its tasks
	}
}

// isComposeMode reports whether chooseMode has chosen the mode compose.
func (d *Deployment) isComposeMode() bool { return d.opts.Compose.IsComposeMode }

func hasBuiltImage(services map[string]swarm.Service) bool {
	for _, s := range services {
		c := s.Spec.TaskTemplate.ContainerSpec
		if c != nil && cluster.IsSwarmImage(c.Image) && !cluster.IsSwarmTag(c.Image) {
			return true
		}
	}
	return false
}

// recordMode puts the compatibility mode into the labels of the stack's services.
func (d *Deployment) recordMode(context.Context) error {
	for _, spec := range d.stack.Services {
		delete(spec.Labels, cluster.LabelReading)
		if d.isComposeMode() {
			spec.Labels[cluster.LabelReading] = string(compose.ModeCompose)
		}
	}
	return nil
}

// keepUnmigratedLabels copies the labels that the end of an upgrade removes from a deployed service. It is for dry
// runs on a daemon of the release before, where an unchanged folder would otherwise seem to differ from its stack.
func keepUnmigratedLabels(spec, deployed *swarm.ServiceSpec) {
	for _, label := range []string{"shoal.corrections", "shoal.behavior"} {
		if value, exists := deployed.Labels[label]; exists {
			spec.Labels[label] = value
		}
	}
}
