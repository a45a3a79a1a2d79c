package dryrun

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
)

// addPlanFlag adds --plan to `stack deploy`.
func (c *Cli) addPlanFlag(deploy *cobra.Command) {
	run := deploy.RunE
	ask := deploy.Flags().Bool("plan", false, "Show what would change and ask for confirmation")
	deploy.RunE = func(cmd *cobra.Command, args []string) error {
		if !*ask || c.InDryRun() { // with --dry-run there is nothing to confirm
			return run(cmd, args)
		}
		if files, err := cmd.Flags().GetStringSlice("compose-file"); err != nil || slices.Contains(files, "-") {
			const msg = "--plan cannot read the Compose file from standard input, which it needs for the confirmation"
			return errors.Join(errors.New(msg), err)
		}

		changes, err := c.DryRun(cmd, args, run)
		if err != nil {
			return err
		}

		PrintChanges(c.Out(), changes, planned)
		if len(changes) == 0 {
			return nil
		}

		fmt.Fprint(c.Out(), "\nDeploy? [y/N] ")
		answer, err := bufio.NewReader(c.In()).ReadString('\n')
		if a := strings.ToLower(strings.TrimSpace(answer)); a != "y" && a != "yes" {
			if errors.Is(err, io.EOF) {
				err = nil
			}

			return errors.Join(errors.New("not deployed"), err)
		}

		return run(cmd, args)
	}
}

// waitFlags lists the flags of `stack deploy` that control waiting and so do not apply to `stack plan`.
var waitFlags = []string{"detach", "quiet", "timeout", "wait"}

// newPlanCommand returns `stack plan`, a dry run of deploy that shares its flags.
func (c *Cli) newPlanCommand(deploy *cobra.Command) *cobra.Command {
	run := deploy.RunE
	var format string
	cmd := &cobra.Command{
		Use:   "plan [OPTIONS] STACK",
		Short: "Show what deploying a stack would change",
		Long: `Show what deploying a stack would change, object by object and field by field.
Nothing is changed.

The exit code is 0 if there are no changes, 2 if there are changes, and 1 if
the deploy would be refused.`,
		Args:              deploy.Args,
		ValidArgsFunction: deploy.ValidArgsFunction,
		RunE: func(cmd *cobra.Command, args []string) error {
			deploy.SetContext(cmd.Context())
			changes, err := c.preview(deploy, args, run, options{exact: format != ""})
			if err != nil {
				return err
			}

			body, err := json.Marshal(changes)
			if err != nil {
				return err
			}

			values := make([]any, len(changes))
			for i := range changes {
				values[i] = changes[i]
			}

			printText := func(w io.Writer) { PrintChanges(w, changes, planned) }
			if err := daemon.Print(c, format, body, printText, values...); err != nil {
				return err
			}
			if len(changes) > 0 {
				return cli.StatusError{StatusCode: ExitChanges}
			}

			return nil
		},
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}

	deploy.Flags().VisitAll(func(f *pflag.Flag) {
		if !slices.Contains(waitFlags, f.Name) {
			cmd.Flags().AddFlag(f)
		}
	})
	daemon.AddFormatFlag(cmd, &format)
	return cmd
}
