package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/files"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
)

// checkLevel refuses a stack that needs newer managers, and warns if it ends the way back from an upgrade.
func (d *Deployment) checkLevel(ctx context.Context) error {
	feature, makesImage := d.findNewFeature()
	if feature.Level == 0 {
		return nil
	}

	check, err := daemon.CheckFeature(ctx, d.cli, feature)
	if err != nil {
		return errors.New(progress.Wrap(err.Error(), "  "))
	}
	if !check.EndsUpgrade {
		return nil
	}

	rise := fmt.Sprintf("%s raises the swarm's feature level from %d to %d, after which no manager can go back to "+
		"an older version", feature.Name, check.Level, feature.Level)
	if makesImage && check.Level < cluster.Level4 && d.opts.Confirms && !d.isDryRun {
		return errors.New(progress.Wrap(rise+", and --plan would ask only after that: "+
			"use --dry-run, or run 'shoal swarm finish-upgrade' first", "  "))
	}

	fmt.Fprintln(d.warnings, progress.Wrap("WARNING: "+rise, "  "))
	return nil
}

// findNewFeature returns the newest feature that the deploy needs, if any. makesImage means that the level rises to
// [cluster.Level4] before any plan is shown.
func (d *Deployment) findNewFeature() (feature cluster.Feature, makesImage bool) {
	switch {
	case slices.ContainsFunc(d.stack.Builds(), func(b *compose.Build) bool { return !b.IsIgnored }):
		feature = cluster.Feature{Name: "a build on the swarm", Level: cluster.Level4}
	case slices.ContainsFunc(d.binds, func(c files.Choice) bool { return c.Copy != nil }):
		feature = cluster.Feature{Name: "a copy of a ./ file or folder", Level: cluster.Level4}
	}
	makesImage = feature.Level > 0

	for _, spec := range d.stack.Services {
		old := d.current[spec.Name].Spec
		if added := cluster.FindAddedServiceFeature(&old, &spec); added.Level > feature.Level {
			feature = added
		}
	}

	return feature, makesImage
}
