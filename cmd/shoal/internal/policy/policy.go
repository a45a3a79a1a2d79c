// Package policy adds `policy set`, `apply`, `ls`, `inspect` and `rm`, which manage what patterns of stacks may use.
package policy

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const maxListBytes = 64 << 20

// AddCommands adds `policy` to root.
func AddCommands(root *cobra.Command, dockerCLI command.Cli) {
	root.AddCommand(daemon.NewManagerGroup(dockerCLI, "policy", "Manage quotas and other limits for stacks",
		newSetCommand(dockerCLI), newApplyCommand(dockerCLI), newListCommand(dockerCLI),
		newInspectCommand(dockerCLI), newRemoveCommand(dockerCLI)))
}

func fetchAll(ctx context.Context, dockerCLI command.Cli) (all []shoalapi.Policy, err error) {
	_, err = daemon.GetJSON(ctx, dockerCLI, shoalapi.PathPolicies, &all)
	return all, err
}

// fetchCovering returns the policy of a stack or a pattern.
func fetchCovering(ctx context.Context, dockerCLI command.Cli, stacks string) (shoalapi.Policy, error) {
	all, err := fetchAll(ctx, dockerCLI)
	for _, p := range all {
		isExact := func(other shoalapi.Policy) bool { return other.Stacks == stacks } // such as the pattern of previews
		if isExact(p) || p.Covers(stacks) && !slices.ContainsFunc(all, isExact) {
			return p, nil
		}
	}
	return shoalapi.Policy{}, cmp.Or(err, fmt.Errorf("no policy covers %q: see 'shoal policy ls'", stacks))
}

// printNote prints a line beside a command's result, or below the changes of its dry run.
func printNote(dockerCLI command.Cli, format string, args ...any) {
	line := daemon.Printable(fmt.Sprintf(format, args...))
	if dryrun.IsActive(dockerCLI) {
		dryrun.Note(dockerCLI, line)
		return
	}
	fmt.Fprintln(dockerCLI.Err(), progress.Wrap(line, "  "))
}

func newRemoveCommand(dockerCLI command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:     "rm [OPTIONS] PATTERN",
		Aliases: []string{"remove"},
		Short:   "Remove a policy",
		Args:    cli.ExactArgs(1),
		RunE:    func(cmd *cobra.Command, args []string) error { return runRemove(cmd.Context(), dockerCLI, args[0]) },
	}
}

func runRemove(ctx context.Context, dockerCLI command.Cli, stacks string) error {
	all, err := fetchAll(ctx, dockerCLI) // afterwards, nothing lists the policy's services
	if err != nil {
		return err
	}
	if err := removePolicy(ctx, dockerCLI, stacks); err != nil {
		return err
	}

	fmt.Fprintln(dockerCLI.Out(), stacks)
	printNote(dockerCLI, "Services keep its limits, constraints and egress until their next update.")

	for _, p := range all {
		if p.Stacks != stacks {
			continue
		}

		for i, s := range p.Services {
			p.Services[i].Withdrawn = append(s.Withdrawn, s.Granted...)
		}
		warnOfWithdrawn(dockerCLI, listWithdrawn(p))
	}
	return nil
}

func removePolicy(ctx context.Context, dockerCLI command.Cli, stacks string) error {
	path := shoalapi.PathPolicies + "?stacks=" + url.QueryEscape(stacks)
	_, err := daemon.DoJSON(ctx, dockerCLI, http.MethodDelete, path, maxListBytes, &struct{}{})
	return err
}
