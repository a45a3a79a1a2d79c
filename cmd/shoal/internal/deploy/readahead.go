package deploy

import (
	"context"
	"fmt"
	"maps"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/build"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// LevelPath returns the request for what a change by this client means for the swarm's upgrade.
func LevelPath() string { return fmt.Sprint(shoalapi.PathLevel, "?needs=", cluster.Level) }

// checkUpgrade calls [Options.CheckUpgrade]. It must precede the first change.
func checkUpgrade(ctx context.Context, opts Options) error {
	if opts.CheckUpgrade == nil {
		return nil
	}
	return opts.CheckUpgrade(ctx)
}

// readAhead sends, in parallel, all requests that an unchanged deploy needs. Each step still makes its own call, which
// gets the cached response and reports its error.
func readAhead(ctx context.Context, dryRunCLI *dryrun.Cli, stack string) {
	cli, api := dryRunCLI.Cli, dryRunCLI.Client()
	get := func(path string) func(context.Context) {
		return func(ctx context.Context) {
			_, _ = daemon.GetJSON(ctx, cli, path, new(any))
		}
	}

	daemon.ReadAhead(ctx,
		func(ctx context.Context) { _, _ = deployed.Services(ctx, api, stack) },
		func(ctx context.Context) { _, _ = deployed.Brief(ctx, cli, stack) },
		func(ctx context.Context) { _, _ = deployed.Current(ctx, cli, stack) },
		func(ctx context.Context) { _, _ = VariableStore{Cli: cli, Stack: stack}.Fetch(ctx, true) },
		func(ctx context.Context) { _, _ = deployed.Specs(ctx, api, nil) },
		func(ctx context.Context) { _, _ = deployed.Revisions(ctx, api, stack) },
		func(ctx context.Context) { _, _ = source.ListImages(ctx, cli, stack) },
		func(ctx context.Context) { _, _ = build.AskForBuilders(ctx, cli, stack, nil) },
		func(ctx context.Context) { daemon.ReadInfo(ctx, api) },
		get(shoalapi.PathEdge), get(shoalapi.PathImages), get(shoalapi.PathVolumes), get(LevelPath()),
	)
}

// tryRepeat submits the stack on the condition that it equals the live revision, so that an unchanged deploy needs no
// dry run. Otherwise it changes nothing, and returns nil.
func (p Project) tryRepeat(ctx context.Context, c consent) *shoalapi.Submitted {
	if !daemon.HasReadAhead(ctx) || hasLargeFiles(p.stack) {
		return nil
	}

	result, err := p.submit(daemon.WithReadAhead(ctx), forRepeat, c) // keeps the answers in ctx
	if err != nil {
		return nil
	}

	// The wait can use what was read ahead, unless the stack has changed since.
	ahead, _ := deployed.Current(ctx, p.cli, p.opts.Stack)
	isLive := deployed.FindOutcome(ahead.Stack, result.ID).State == cluster.RevisionLive
	if !isLive || !maps.EqualFunc(ahead.Services, result.Versions, isSettledAt) {
		daemon.DropReadAhead(ctx)
	}
	return &result
}

// isSettledAt reports whether a service was read at this version, and with all its tasks running.
func isSettledAt(s swarm.Service, version uint64) bool {
	tasks := s.ServiceStatus
	return s.Version.Index == version && tasks != nil && tasks.RunningTasks == tasks.DesiredTasks
}
