package stack

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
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
		p.warnOfDrift(ctx, nil, "", "")
	}
}

// warnOfDrift says how the folder differs from the deployed services with these names, or else from all. usedImage is
// an image that the command uses although it is not deployed, and consequence a sentence on what it does otherwise.
func (p *project) warnOfDrift(ctx context.Context, names []string, usedImage, consequence string) {
	if !p.hasFolder() || p.cli.InDryRun() {
		return
	}

	lines, err := p.describeDrift(ctx, names, usedImage)
	switch {
	case errdefs.IsPermissionDenied(err): // a viewer may not see the deployed values
	case err != nil:
		warning := "WARNING: cannot compare this folder with what is deployed: " + findFirstMessage(err)
		fmt.Fprintf(p.cli.Err(), "%s\n%sFor details:\n  %s\n",
			progress.Wrap(warning, "  "), consequence, p.spellUp("--dry-run", names))
	case len(lines) > 0:
		fmt.Fprintf(p.cli.Err(), "WARNING: this folder differs from what is deployed:\n%s\n"+
			"%sTo review and apply the changes:\n  %s\n", strings.Join(lines, "\n"), consequence, p.spellUp("--plan", names))
	}
}

func (p *project) describeDrift(ctx context.Context, names []string, usedImage string) (lines []string, _ error) {
	opts, err := p.deployOptions(names)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, driftTimeout)
	defer cancel()

	drifts, err := deploy.FindDrift(ctx, p.cli, opts)
	for _, drift := range drifts {
		keys := slices.DeleteFunc(drift.Keys, func(key string) bool { return key == "image" && drift.Image == usedImage })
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
	return lines, err
}

// spellUp returns the command line of an `up` with the files and the project of this command.
func (p *project) spellUp(flag string, names []string) string {
	if p.suggestsDeploy {
		return "shoal deploy " + flag
	}

	words := []string{"shoal", "compose"}
	if p.flags.Changed("project-name") {
		words = append(words, "-p", p.name)
	}

	for _, name := range []string{"file", "env-file", "profile"} {
		values, _ := p.flags.GetStringArray(name)
		for _, value := range values {
			if strings.ContainsAny(value, " *") {
				value = `"` + value + `"`
			}
			words = append(words, "--"+name, value)
		}
	}
	return strings.Join(slices.Concat(words, []string{"up", "-d", flag}, names), " ")
}

// findFirstMessage returns the first line of an error, joined with the indented lines into which it was wrapped.
func findFirstMessage(err error) string {
	message, _, _ := strings.Cut(strings.ReplaceAll(err.Error(), "\n  ", " "), "\n")
	return message
}
