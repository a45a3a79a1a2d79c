package stack

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/cmd/shoal/internal/advice"
	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// driftTimeout limits the comparison of the folder with the swarm, which must not hold up a command in an outage.
const driftTimeout = 15 * time.Second

// warnOfFolderDrift is [project.warnOfDrift] for a command without Compose's flags, if the stack is this folder's.
func warnOfFolderDrift(ctx context.Context, cli *dryrun.Cli, stack string) {
	flags := newDeployCommand(cli).Flags()
	p := &project{
		cli:            cli,
		flags:          flags,
		deployFlags:    flags,
		suggestsDeploy: true,
	}
	if p.find() == nil && p.name == stack {
		p.warnOfDrift(ctx, nil, "")
	}
}

// warnOfDrift says how the folder differs from the deployed services with these names, or else from all. consequence is
// a sentence on what the command does about that.
func (p *project) warnOfDrift(ctx context.Context, names []string, consequence string) {
	drifts, err := p.findDrift(ctx, names)
	p.printDrift(ctx, names, p.describeDrift(drifts), err, consequence)
}

// restartConsequence is what a warning about the folder's changes says of a restart.
const restartConsequence = "A restart does not apply the folder. "

// mayMountFolder reports whether the project has ./ mounts, secrets or configs, or may have. It asks the swarm nothing.
func (p *project) mayMountFolder() bool {
	if !p.hasFolder() {
		return false
	}

	outline, err := compose.ReadOutline(p.files)
	return err != nil || outline.MountsProject() || len(outline.Keys("secrets"))+len(outline.Keys("configs")) > 0
}

// checkRestart refuses to restart services whose files here differ from the deployed ones, since people edit a file
// and restart in order to apply it. It warns of the folder's other changes.
func (p *project) checkRestart(ctx context.Context, r shoalapi.OperationRequest) error {
	if p.cli.InDryRun() {
		return nil
	}

	plan, err := p.operator().plan(ctx, r)
	if err != nil {
		return nil //nolint:nilerr // the restart reports it
	}

	restarted := p.listRestarted(plan)
	var compared, edited, files []string // without names, the whole stack is compared
	if len(r.Services) > 0 {
		compared = restarted
	}

	drifts, err := p.findDrift(ctx, compared)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	for _, drift := range drifts {
		for _, key := range drift.Keys {
			if strings.HasPrefix(key, "secrets") || strings.HasPrefix(key, "configs") {
				drift.Files = append(drift.Files, "the "+key+" of "+drift.Service)
			}
		}
		if len(drift.Files) > 0 && slices.Contains(restarted, drift.Service) {
			edited, files = append(edited, drift.Service), append(files, drift.Files...)
		}
	}
	if len(edited) == 0 {
		p.printDrift(ctx, compared, p.describeDrift(drifts), err, restartConsequence)
		return nil
	}

	slices.Sort(files)
	refusal := fmt.Sprintf("nothing was restarted: you have changed %s since the last deploy, and a restart would not "+
		"apply that. To restart all the same, do so from another folder, with -p %s.",
		text.List(slices.Compact(files)), p.name)
	up := append(advice.Command{"compose", "up", "-d", "--no-deps"}, edited...)
	return fmt.Errorf("%s\nTo apply your files:\n  %s", progress.Wrap(refusal, "  "), up)
}

// listRestarted returns the services of a plan, by their names in the files.
func (p *project) listRestarted(plan shoalapi.OperationPlan) (names []string) {
	for _, service := range listPlanned(plan) {
		names = append(names, p.shorten(service))
	}
	return names
}

func (p *project) printDrift(ctx context.Context, names, lines []string, err error, consequence string) {
	switch {
	case errdefs.IsPermissionDenied(err), errors.Is(err, deploy.ErrNotCompared): // a viewer may not see the values
		return
	case err != nil:
		warning := "WARNING: cannot compare this folder with what is deployed: " + findFirstMessage(err)
		fmt.Fprintf(p.cli.Err(), "%s\n%sFor details:\n  %s\n",
			progress.Wrap(warning, "  "), consequence, p.spellUp(ctx, "--dry-run", names))
	case len(lines) > 0:
		headline := "WARNING: this folder differs from what is deployed:"
		if ids := (deploy.VariableStore{Cli: p.cli, Stack: p.name}).ListUndeployed(ctx); len(ids) > 0 {
			headline = progress.Wrap("WARNING: what is stored for "+joinVariables(ids)+
				" is not deployed yet. A deploy from here would change:", "  ")
		}
		fmt.Fprintf(p.cli.Err(), "%s\n%s\n%sTo review and apply the changes:\n  %s\n",
			headline, strings.Join(lines, "\n"), consequence, p.spellUp(ctx, "--plan", names))
	default:
		return
	}

	if advice.From(ctx).HasUnknownFiles() {
		fmt.Fprintln(p.cli.Err(), "The stack may have been deployed from another folder or file. Name it as FILE.")
	}
}

// findDrift compares the folder, if there is one, with the deployed services that have these names, or else with all.
func (p *project) findDrift(ctx context.Context, names []string) ([]deploy.Drift, error) {
	if !p.hasFolder() || p.cli.InDryRun() {
		return nil, nil
	}

	opts, err := p.deployOptions(names)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, driftTimeout)
	defer cancel()

	return deploy.FindDrift(ctx, p.cli, opts)
}

func (p *project) describeDrift(drifts []deploy.Drift) (lines []string) {
	for _, drift := range drifts {
		keys := drift.Keys
		if drift.IsNew {
			keys = []string{"not deployed"}
		}
		if drift.IsOrphan {
			flag := "--remove-orphans"
			if p.suggestsDeploy {
				flag = "--prune"
			}
			keys = []string{"not in the files; " + flag + " removes it"}
		}
		if len(keys) > 0 {
			lines = append(lines, progress.Wrap("  "+drift.Service+": "+strings.Join(keys, ", "), "    "))
		}
	}
	return lines
}

// spellUp returns the command line of an `up`. It is completed here, because the streams of `run` and `exec` carry a
// container's output, and so are not.
func (p *project) spellUp(ctx context.Context, flag string, names []string) string {
	command := append(advice.Command{"compose", "up", "-d", flag}, names...)
	if p.suggestsDeploy {
		command = advice.Command{"deploy", flag}
	}
	return advice.From(ctx).Complete(command.String())
}

// findFirstMessage returns the first line of an error, joined with the indented lines into which it was wrapped.
func findFirstMessage(err error) string {
	message, _, _ := strings.Cut(strings.ReplaceAll(err.Error(), "\n  ", " "), "\n")
	return message
}
