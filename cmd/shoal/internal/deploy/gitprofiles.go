package deploy

import (
	"context"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/internal/lib/text"
)

// keepInactiveProfiles keeps a Git deployment from pruning the services of profiles that it was not given, such as a
// proxy that was deployed from a folder, or the service of a running `compose run`. A commit can still remove a service
// by moving it into such a profile, which disables it.
func keepInactiveProfiles(
	ctx context.Context, s session, opts Options, inactive []string,
) (spared, disabled []string, err error) {
	if opts.Commit == nil || opts.preview().ID != "" || len(inactive) == 0 {
		return nil, nil, nil
	}

	active, err := listServicesOfLastCommit(ctx, s.cli, opts)
	if err != nil {
		return nil, nil, err
	}

	for _, name := range inactive {
		if slices.Contains(active, strings.TrimPrefix(name, opts.Stack+"_")) {
			disabled = append(disabled, name)
		} else {
			spared = append(spared, name)
		}
	}

	if len(spared) > 0 {
		s.out.Warnf("commits neither update nor remove the services of inactive profiles (%s): "+
			"add --profile to the Git deployment's options, or deploy by hand", text.List(spared))
	}
	return spared, disabled, nil
}

// listServicesOfLastCommit returns the services that the last deployed commit has with today's profiles, by their names
// in the files. It returns none if there is no such commit.
func listServicesOfLastCommit(ctx context.Context, cli command.Cli, opts Options) ([]string, error) {
	state, err := observe.Inspect(ctx, cli, opts.Stack) // the brief state lacks the commits
	if err != nil {
		return nil, err
	}

	for _, r := range slices.Backward(state.Revisions) {
		if r.Commit == nil || r.WentBack {
			continue
		}

		revision, err := deployed.Revision(ctx, cli.Client(), opts.Stack, r.Number)
		if err != nil || revision.Variables == nil {
			return nil, err
		}

		now, then := opts.Compose, compose.Reread(revision)
		then.Profiles, then.Stored, then.IsComposeMode = now.Profiles, now.Stored, now.IsComposeMode
		return compose.ListActiveServices(then), nil
	}
	return nil, nil
}
