package deploy

import (
	"cmp"
	"context"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
)

// swarmLookupTimeout bounds the wait for a swarm in commands that also work without one.
const swarmLookupTimeout = 5 * time.Second

// FileOptions returns the options with which [Load] would read the stack's files. Commands that only read the files use
// it to agree with a deploy. If no swarm answers, the stack counts as new.
func FileOptions(ctx context.Context, cli *dryrun.Cli, opts Options) (compose.Options, error) {
	out := output.New(cli, opts.ShowsProgress, opts.IsQuiet)
	defer cli.EndMasking() // `compose config` prints values on purpose

	opts, err := findFiles(opts)
	if err != nil {
		return compose.Options{}, err
	}

	whileLoading := ctx
	ctx, cancel := context.WithTimeout(ctx, swarmLookupTimeout)
	defer cancel()

	before, err := observe.ReadStack(ctx, cli, opts.Stack)
	if err != nil {
		if ctx.Err() != nil {
			out.Warnf("the swarm does not answer, so the files are read as for a new stack")
		}
		return opts.FileOptionsOfNewStack(), nil
	}

	opts, err = readVariables(ctx, cli, opts, before)
	if err != nil { // a viewer may still check the files
		out.Warnf("the files are read without the stored variables: %v", err)
	}

	opts = describeDeployed(chooseMode(opts, before), before)
	opts.Compose.MeansProjectPath = matchProjectPaths(whileLoading, cli, opts, before)
	return opts.Compose, nil
}

// FileOptionsOfNewStack returns the options with which a first deploy reads the files.
func (o Options) FileOptionsOfNewStack() compose.Options {
	return chooseMode(o, deployed.Stack{}).Compose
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

// chooseMode decides the compatibility mode, and the defaults that follow from it, for every command that deploys or
// checks a project. The mode is the requested one, or else the deployed stack's, or else [Options.FirstMode].
func chooseMode(opts Options, before deployed.Stack) Options {
	usual := opts.FirstMode
	if len(before.Services) > 0 {
		usual = modeOf(before.Services)
	}

	opts.Compose.IsComposeMode = cmp.Or(opts.Mode, usual) == compose.ModeCompose
	if opts.Compose.IsComposeMode {
		opts.Compose.SetProjectName(opts.Stack)
		return opts
	}

	opts.RunsJobs = opts.RunsJobs || opts.RunsJobsInSwarmMode
	if len(before.Services) > 0 && !opts.InsistsOnBuild && !hasBuiltImage(before.Services) {
		opts.Compose.Build = false // the stack runs what its files name as `image`, and a build would replace its tasks
	}
	return opts
}

func hasBuiltImage(services map[string]swarm.Service) bool {
	for _, s := range services {
		c := s.Spec.TaskTemplate.ContainerSpec
		if c != nil && cluster.IsSwarmImage(c.Image) && !cluster.IsSwarmTag(c.Image) {
			return true
		}
	}
	return false
}

// keepUnmigratedLabels copies the labels that the end of an upgrade removes from a deployed service. It is for dry
// runs on a daemon of the release before, where an unchanged folder would otherwise seem to differ from its stack.
func keepUnmigratedLabels(spec, current *swarm.ServiceSpec) {
	for _, label := range []string{"shoal.corrections", "shoal.behavior"} {
		if value, exists := current.Labels[label]; exists {
			spec.Labels[label] = value
		}
	}
}
