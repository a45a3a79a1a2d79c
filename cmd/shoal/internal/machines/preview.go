package machines

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"shoal.dev/shoal/cmd/internal/retire"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/volume"
	"shoal.dev/shoal/internal/lib/text"
)

// printPreview ends a dry run of `up`.
func (u *upRun) printPreview() {
	out := u.cli.Out()
	steps := u.progress().pending
	changesSockets := u.reportAsDocker()
	switch {
	case len(steps) == 0:
		if !changesSockets {
			fmt.Fprintln(out, "Nothing would change on the machines.")
		}

		u.previewEncryption()
		return
	case u.swarm == nil:
		fmt.Fprintf(out, "\nWould create a swarm, with Shoal %s:\n", u.source.version)
	default:
		fmt.Fprintf(out, "\nWould add to %s:\n", u.swarm)
	}

	for _, step := range steps {
		fmt.Fprintln(out, "    "+step)
	}
	u.previewEncryption()
	fmt.Fprintln(out, "Not checked: whether the installation works, and the machines reach each other.")
}

// preview takes the steps of a retirement that only change the node's record, in a dry run's copy, and names all.
func (r *retirement) preview(ctx context.Context, steps []retire.Step) error {
	name := nodeName(r.node)
	if !r.force {
		if err := volume.CheckDrainVacates(ctx, r.cli, r.node.ID); err != nil {
			return errorOn(name, err)
		}
	}

	var names []string
	for _, s := range steps {
		names = append(names, s.Name)
		if !slices.Contains([]string{"drain", "demote"}, s.Name) {
			continue
		}
		if err := s.Do(ctx); err != nil {
			return errorOn(name, err)
		}
	}

	dryrun.Note(r.cli, fmt.Sprintf("Retiring %s would take these steps: %s.", name, strings.Join(names, ", ")))
	if left := len(r.swarm.managers()) - 1; isManager(r.node) {
		dryrun.Note(r.cli, fmt.Sprintf("The swarm would have %s. %s",
			text.Count(left, "manager"), describeTolerance(left)))
	}
	dryrun.Note(r.cli, "Not checked: whether its tasks can run elsewhere.")
	return nil
}
