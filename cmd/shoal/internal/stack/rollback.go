package stack

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/docker/cli/cli"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// rollbackTarget is the value of --to: the number of a revision, or the name of a restore point.
type rollbackTarget struct {
	revision int
	name     string
}

func (*rollbackTarget) Type() string { return "target" }

func (t *rollbackTarget) String() string {
	if t.revision != 0 {
		return strconv.Itoa(t.revision)
	}
	return t.name
}

func (t *rollbackTarget) Set(value string) error {
	if value == "" { // a script's unset variable must not choose the default
		return errors.New("it is empty")
	}

	*t = rollbackTarget{name: value}
	if number, err := strconv.ParseInt(value, 0, strconv.IntSize); err == nil {
		*t = rollbackTarget{revision: int(number)}
	}
	return nil
}

func newRollbackCommand(dockerCLI *dryrun.Cli) *cobra.Command {
	var target rollbackTarget
	cmd := managerCommand(&cobra.Command{
		Use:   "rollback [OPTIONS] STACK",
		Short: "Revert a stack to a previous revision",
		Long: `Revert a stack to a previous revision. Services are created, removed or updated,
each by its own update policy. The result is a new revision, so a rollback can
itself be rolled back. No pre_start step runs. The default skips a revision that
did not go live, because its steps or its update failed.

The networks, secrets and configs that the revision uses must still exist. A
value that 'secret rotate' or 'config rotate' has replaced does not come back.
Stored variables keep their values, except for those that choose an image.

Before it starts code on data that this code has never run with, the command
warns, and on a terminal it asks.

A rollback does not undo a migration. With --with-data, the volumes go back too,
and the services get the settings that they had then. Each such command goes one
step further back, unless --to names an entry of 'stack history'. It shows its
plan, asks, stops the stack briefly, and waits. It sets the replaced data aside,
and --undo puts that back.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			before, _ := cmd.Flags().GetInt("before")
			request := shoalapi.StackRestore{To: target.revision, Name: target.name, Before: before}
			request.Undo = isSet(cmd.Flags(), "undo")
			if isSet(cmd.Flags(), "with-data") {
				return runRestore(cmd, dockerCLI, args[0], request)
			}
			if target.name != "" {
				return fmt.Errorf("--to %.40q is no revision: a restore point needs --with-data", target.name)
			}
			if cmd.Flags().Changed("before") || request.Undo {
				return errors.New("--before and --undo need --with-data")
			}
			if cmd.Flags().Changed("keep-volume") || cmd.Flags().Changed("empty-volume") {
				return errors.New("--keep-volume and --empty-volume need --with-data")
			}

			// A person wants to know whether the site is back. Scripts keep the quick return that they have always had.
			waitsByDefault := !cmd.Flags().Changed("wait") && dockerCLI.Out().IsTerminal()
			wait := (waitsByDefault || isSet(cmd.Flags(), "wait")) && !dockerCLI.InDryRun()
			if wait && timeoutOf(cmd.Flags()) <= 0 {
				return errNoTimeout
			}

			allow, err := readAllowFlag(cmd.Flags())
			if err != nil {
				return err
			}

			ctx, closeConnections := daemon.KeepConnections(cmd.Context(), dockerCLI.Client())
			defer closeConnections()

			opts := deploy.Options{Stack: args[0], Timeout: timeoutOf(cmd.Flags()), Finish: daemon.Finish}
			opts.ShowsProgress = wait && dockerCLI.Out().IsTerminal()
			opts.IsTimeoutGiven = cmd.Flags().Changed("timeout")
			opts.Allow = allow
			if !isSet(cmd.Flags(), "yes") {
				opts.Ask = askAboutLosses(dockerCLI)
			}

			submitted, err := deploy.RollBack(ctx, dockerCLI, opts, target.revision)
			if err != nil || dockerCLI.InDryRun() {
				return err
			}
			if wait {
				return submitted.Wait(ctx)
			}

			// Repeating the command with --wait would roll the rollback back.
			if !submitted.IsUnchanged {
				fmt.Fprintf(dockerCLI.Err(), "Revision %d is being rolled out, so the site may not be back yet.\n"+
					"Check with 'shoal status %s', and add --wait next time.\n", submitted.Number, args[0])
			}
			return nil
		},
	})
	cmd.Flags().Var(&target, "to", "Revision to revert to, or with --with-data the name of a restore point; "+
		"see 'stack history' (default: one step back)")
	cmd.Flags().Bool("with-data", false, "Also take the volumes back, by one step or to the restore point of --to")
	cmd.Flags().Int("before", 0, "With --with-data, go to the checkpoint from before the deploy of this `revision`")
	cmd.Flags().Bool("undo", false, "With --with-data, put back the data that was set aside last")
	addRestoreFlags(cmd)
	addAllowFlag(cmd.Flags())
	addWaitFlags(cmd, false, "Wait for the stack to converge, and explain why if it does not (default on a terminal)")
	return cmd
}

// inverseActions maps each action to the one that undoes it.
var inverseActions = map[string]string{"create": "remove", "remove": "create", "update": "update"}

func newDiffCommand(dockerCLI *dryrun.Cli) *cobra.Command {
	var since int
	cmd := managerCommand(&cobra.Command{
		Use:   "diff [OPTIONS] STACK",
		Short: "Show what has changed in a stack since it was deployed",
		Long: `Show what has changed in a stack's services since its latest revision, field by
field, from the deployed value to the current one. To compare the stack with a
Compose file, use 'stack plan'.

The exit code is 0 if nothing has changed, and 2 if something has.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			stack, err := observe.Inspect(cmd.Context(), dockerCLI, args[0])
			if len(stack.Revisions) == 0 || err != nil {
				return cmp.Or(err, deployed.NoRevisionsError(args[0]))
			}

			// The diff is the inverse of a rollback to the revision.
			number := cmp.Or(since, deployed.Latest(stack).Number)
			changes, err := deploy.Compare(cmd.Context(), dockerCLI, args[0], number)
			if err != nil {
				return err
			}

			// A rollback reruns jobs even if they are unchanged. That is not a difference.
			changes = slices.DeleteFunc(changes, func(c shoalapi.DryRunChange) bool {
				return c.Action == "update" && len(c.Fields) == 0
			})
			for i := range changes {
				c := &changes[i]
				c.Action = inverseActions[c.Action]
				c.Tasks = nil
				for j, f := range c.Fields {
					c.Fields[j].From, c.Fields[j].To = f.To, f.From
				}
			}

			dryrun.PrintChanges(cmd.Context(), dockerCLI.Out(), changes, dryrun.Applied)
			if len(changes) > 0 {
				return cli.StatusError{StatusCode: dryrun.ExitChanges}
			}

			return nil
		},
	})
	cmd.Flags().IntVar(&since, "since", 0, "Revision to compare with, see 'stack history' (default: the latest)")
	return cmd
}
