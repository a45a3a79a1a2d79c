// Package alert adds the `alert` commands, which list alerts and manage their rules, receivers and silences.
//
// It only turns flags into settings and prints responses. The manager validates.
package alert

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/timespec"
)

const maxListBytes = 64 << 20

// commands builds the commands, which share a connection to the daemon.
type commands struct{ command.Cli }

// AddCommands adds `alert` to root.
func AddCommands(root *cobra.Command, dockerCLI command.Cli) {
	c := commands{dockerCLI}
	root.AddCommand(daemon.NewManagerGroup(c, "alert", "Manage alerts and notifications",
		c.newAlertList(), c.newTest(), c.newRuleGroup(), c.newReceiverGroup(), c.newSilenceGroup()))
}

// newList returns an ls command, which passes its --format to run.
func newList(short string, run func(ctx context.Context, format string) error) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:     "ls [OPTIONS]",
		Aliases: []string{"list"},
		Short:   short,
		Args:    cli.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return run(cmd.Context(), format) },
	}
	daemon.AddFormatFlag(cmd, &format)
	return cmd
}

func newSettingsList[T any](c commands, short, path string, printText func(io.Writer, []T)) *cobra.Command {
	return newList(short, func(ctx context.Context, format string) error {
		return daemon.PrintList(ctx, c.Cli, path, format, printText)
	})
}

func (c commands) newRemove(argument, short string, pattern shoalapi.Pattern) *cobra.Command {
	return &cobra.Command{
		Use:     fmt.Sprintf("rm %s [%[1]s...]", argument),
		Aliases: []string{"remove"},
		Short:   short,
		Args:    cli.RequiresMinArgs(1),
		RunE: func(cmd *cobra.Command, refs []string) (err error) {
			for _, ref := range refs {
				err = errors.Join(err, c.change(cmd.Context(), http.MethodDelete, pattern.For(ref), nil, ref))
			}
			return err
		},
	}
}

// change sends spec, then prints name or, if that is empty, the ID in the response.
func (c commands) change(ctx context.Context, method, path string, spec any, name string) error {
	var created shoalapi.Created
	var out any
	if name == "" {
		out = &created
	}

	if err := daemon.SendJSON(ctx, c.Cli, method, path, spec, out); err != nil {
		return err
	}

	_, err := fmt.Fprintln(c.Out(), cmp.Or(name, created.ID))
	return err
}

// singleValue is a string flag that refuses a second value, which would silently replace the first.
type singleValue struct {
	text  string
	isSet bool
}

func (v *singleValue) String() string { return v.text }
func (*singleValue) Type() string     { return "string" }

func (v *singleValue) Set(text string) error {
	if v.isSet {
		return errors.New("the flag takes only one value")
	}
	v.text, v.isSet = strings.TrimSpace(text), true
	return nil
}

func addFlag(cmd *cobra.Command, name, usage string) { cmd.Flags().Var(&singleValue{}, name, usage) }

// copyFlags stores the flags that were given in the fields with their names, and leaves the other fields alone.
func copyFlags(flags *pflag.FlagSet, fields map[string]any) (err error) {
	flags.Visit(func(f *pflag.Flag) {
		switch field := fields[f.Name].(type) {
		case *string:
			*field = f.Value.String()
		case *cluster.AlertLevel:
			*field = cluster.AlertLevel(strings.ToLower(f.Value.String()))
		case *time.Duration:
			*field, err = timespec.Duration(f.Value.String())
		}
	})
	return err
}
