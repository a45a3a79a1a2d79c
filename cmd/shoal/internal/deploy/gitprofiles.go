package deploy

import (
	"context"
	"slices"
	"strings"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/internal/lib/text"
)

// spareProfiles keeps a Git deployment from pruning the services of profiles that it was not given, such as a proxy
// that was deployed by hand, or the service of a running `compose run`. A commit can still remove a service by moving
// it into such a profile.
func (d *Deployment) spareProfiles(ctx context.Context) error {
	inactive, _ := d.splitLeftovers()
	if d.opts.Commit == nil || d.preview.ID != "" || len(inactive) == 0 {
		return nil
	}

	active, err := d.listServicesOfLastCommit(ctx)
	if err != nil {
		return err
	}

	for _, name := range inactive {
		if slices.Contains(active, strings.TrimPrefix(name, d.stack.Name+"_")) {
			d.disabled = append(d.disabled, name)
		} else {
			d.spared = append(d.spared, name)
		}
	}

	if len(d.spared) > 0 {
		d.progress.Warnf("commits neither update nor remove the services of inactive profiles (%s): "+
			"add --profile to the Git deployment's options, or deploy by hand", text.List(d.spared))
	}
	return nil
}

// listServicesOfLastCommit returns the services that the last deployed commit has with today's profiles, by their names
// in the files. It returns none if there is no such commit.
func (d *Deployment) listServicesOfLastCommit(ctx context.Context) ([]string, error) {
	state, err := Inspect(ctx, d.cli, d.opts.Stack) // d.state lacks the commits
	if err != nil {
		return nil, err
	}

	for _, r := range slices.Backward(state.Revisions) {
		if r.Commit == nil || r.WentBack {
			continue
		}

		revision, err := deployed.Revision(ctx, d.cli.Client(), d.opts.Stack, r.Number)
		if err != nil || revision.Variables == nil {
			return nil, err
		}

		now, opts := d.opts.Compose, compose.Reread(revision)
		opts.Profiles, opts.Stored, opts.IsComposeMode = now.Profiles, now.Stored, now.IsComposeMode
		return compose.ListActiveServices(opts), nil
	}
	return nil, nil
}
