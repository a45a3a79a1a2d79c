package stack

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/preview"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/timespec"
)

func newPreviewsCommand(dockerCLI *dryrun.Cli) *cobra.Command {
	var format string
	cmd := managerCommand(&cobra.Command{
		Use:   "previews [OPTIONS] STACK",
		Short: "List or configure a stack's preview environments",
		Long: `List the preview environments of a stack. With options, the command turns
previews on or changes their settings, which requires the admin role. Omitted
options keep their values, and the value "none" empties a list. --scrub,
--copy and --empty add to their lists; to replace one, start it with "none".

A preview has the team's sign-in if the swarm has a console, and otherwise a
generated password, which this command shows.`,
		Example: `  shoal stack previews shop --domain preview.example.org
  shoal stack previews shop --scrub db=scrub.sh --public web`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			ctx, path := cmd.Context(), shoalapi.PathPreviewRules.For(args[0])
			switch changes := slices.ContainsFunc(previewSettings, cmd.Flags().Changed); {
			case changes && isSet(cmd.Flags(), "off"):
				return errors.New("--off takes no other setting")
			case changes:
				err = setPreviewRules(ctx, dockerCLI, cmd.Flags(), args[0])
			case isSet(cmd.Flags(), "off"):
				err = daemon.SendJSON(ctx, dockerCLI, http.MethodDelete, path, nil, nil)
			}

			if err == nil {
				err = showPreviews(ctx, dockerCLI, args[0], format)
			}
			return err
		},
	})

	flags := cmd.Flags()
	flags.String("domain", "", "Domain of the previews' host names")
	flags.Int("max", cluster.DefaultPreviews, "Maximum number of previews at a time")
	flags.Var(timespec.NewFlag(new(time.Duration), cluster.DefaultPreviewTTL), "ttl",
		"Remove a preview this long after its last deploy")
	flags.Var(timespec.NewFlag(new(time.Duration), 0), "sleep-after",
		"Stop a preview's tasks after this long without a request, until the next request")
	flags.StringSlice("secret", nil,
		"In previews, give the Compose file's secret NAME the value of SECRET, as `NAME=SECRET`")
	flags.StringSlice("share", nil, "Let previews use the shared object or build secret with this `name`")
	flags.String("login", "", "Require visitors to sign in with one of the USER:PASSWORD lines in this `file`")
	flags.Bool("sign-in", false, "Require the team's sign-in, or with =false a password even if there is a console")
	flags.StringSlice("public", nil, "Let everybody visit this `service` in previews without data")
	flags.StringSlice("egress", nil, "Outbound access for builds and for previews without data (default public)")
	flags.StringSlice("data-egress", nil, "Outbound access for previews with data (default none)")
	flags.StringSlice("scrub", nil,
		"Allow previews with production data, which this shell script scrubs first, as `SERVICE=FILE`")
	flags.StringSlice("copy", nil, "Also copy this `volume`, which is new or has a dump hook")
	flags.StringSlice("empty", nil, "Do not copy this `volume`")
	flags.Bool("off", false, "Turn previews off, and remove all previews and their volumes")
	daemon.AddFormatFlag(cmd, &format)
	return cmd
}

func fetchPreviewRules(ctx context.Context, dockerCLI command.Cli, parent string) (cluster.PreviewSpec, error) {
	spec := cluster.PreviewSpec{Max: cluster.DefaultPreviews, TTL: cluster.DefaultPreviewTTL}
	path := shoalapi.PathPreviewRules.For(parent)
	_, err := daemon.GetJSON(ctx, dockerCLI, path, &spec)
	return spec, err
}

// listPreviews returns the previews of a stack, or for "" all, and the stack itself if it is one.
func listPreviews(ctx context.Context, dockerCLI command.Cli, stack string) (all []shoalapi.Preview, err error) {
	_, err = daemon.GetJSON(ctx, dockerCLI, shoalapi.PathPreviews, &all)
	isOthers := func(p shoalapi.Preview) bool { return stack != "" && p.Parent != stack && p.ID != stack }
	return slices.DeleteFunc(all, isOthers), err
}

func showPreviews(ctx context.Context, dockerCLI command.Cli, parent, format string) error {
	all, err := listPreviews(ctx, dockerCLI, parent)
	if err != nil {
		return err
	}

	body, _ := json.Marshal(all) // it has just been decoded
	return daemon.Print(dockerCLI, format, body, func(w io.Writer) {
		switch rules, err := fetchPreviewRules(ctx, dockerCLI, parent); { // only admins see them
		case err == nil:
			printPreviewRules(w, parent, rules)
		case len(all) > 0 && all[0].ID == parent:
		case errdefs.IsNotFound(err):
			fmt.Fprintf(w, "Previews of stack %s are off.\n", parent)
		case len(all) == 0:
			fmt.Fprintf(w, "Stack %s has no previews.\n", parent)
		}
		printPreviews(w, all)
	}, all...)
}

func printPreviewRules(w io.Writer, parent string, s cluster.PreviewSpec) {
	row := func(name string, values ...string) {
		if value := strings.Join(values, ", "); value != "" {
			fmt.Fprintf(w, "%-13s%s\n", name+":", daemon.Printable(value))
		}
	}

	var users, secrets []string
	for _, login := range s.Logins {
		user, _, _ := strings.Cut(login, ":")
		users = append(users, user)
	}
	for _, name := range slices.Sorted(maps.Keys(s.Secrets)) {
		secrets = append(secrets, name+"="+s.Secrets[name])
	}

	row("Domain", s.Domain)
	row("Previews", fmt.Sprintf("up to %d, for %s after a deploy", s.Max, timespec.Format(s.TTL)))
	if s.SleepAfter > 0 {
		row("Sleep", "after "+timespec.Format(s.SleepAfter)+" without use")
	}
	if s.RequiresSignIn() {
		users = []string{"the team's sign-in"}
	}
	row("Logins", users...)
	row("Public", s.Public...)
	row("Secrets", secrets...)
	row("Shared", s.Shared...)
	row("Egress", s.Egress)
	row("Scrubs", slices.Sorted(maps.Keys(s.Scrub))...)
	row("Copied", preview.AllowedVolumes(parent, s)...)
	row("Not copied", s.Empty...)
	row("Data egress", s.DataEgress)
}

// printPreviews prints a table after a blank line, unless there is no preview.
func printPreviews(w io.Writer, all []shoalapi.Preview) {
	if len(all) == 0 {
		return
	}

	table := daemon.NewTable(w, 0)
	fmt.Fprintln(table, "\nPREVIEW\tSTATE\tDATA\tENDS IN\tLOGIN\tADDRESS")
	for _, p := range all {
		data, left := "-", "-"
		if p.HasData() && p.KeepsVolumes() {
			data = "copy"
		}
		if p.State != cluster.PreviewEnding {
			left = timespec.Approximate(max(time.Until(p.EndsAt), time.Second))
		}
		login := cmp.Or(string(p.Login), "-")
		if p.Password != "" {
			login = cluster.PreviewUser + ":" + p.Password
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%s\n",
			p.ID, p.Status, data, left, login, cmp.Or(strings.Join(p.URLs, " "), "-"))
	}
	table.Flush()

	for _, p := range all {
		if p.Problem != "" {
			fmt.Fprintln(w, progress.Wrap(p.ID+": "+daemon.Printable(p.Problem), "  "))
		}
		for _, warning := range p.Warnings {
			fmt.Fprintln(w, progress.Wrap("WARNING: "+daemon.Printable(warning), "  "))
		}
	}
}

// addPreviewsToList makes `stack ls` describe the previews, whose rows follow their parents'. That goes to standard
// error, since scripts read Docker's table.
func addPreviewsToList(ls *cobra.Command, dockerCLI command.Cli) {
	run := ls.RunE
	ls.RunE = func(cmd *cobra.Command, args []string) error {
		if err := run(cmd, args); err != nil || cmd.Flags().Changed("format") {
			return err
		}

		all, _ := listPreviews(cmd.Context(), dockerCLI, "") // the list is useful without them
		for i := range all {
			all[i].Password = "" // a list of stacks ends up in logs and bug reports
		}
		printPreviews(dockerCLI.Err(), all)
		return nil
	}
}

// checkPreviewFlags refuses a deploy that would reach production although it was not meant to.
func checkPreviewFlags(flags *pflag.FlagSet) error {
	name, _ := flags.GetString("preview")
	leavesEarly := isSet(flags, "watch") || isSet(flags, "detach") || !isSet(flags, "wait")
	switch {
	case isSet(flags, "rehearse") && (flags.Changed("preview") || leavesEarly):
		return errors.New("--rehearse waits for its result, and takes no --preview, --watch or --detach")
	case flags.Changed("preview"):
		return cluster.CheckPreviewName(name)
	case isSet(flags, "with-data") && !isSet(flags, "rehearse"):
		return errors.New("--with-data is for a preview: add --preview NAME")
	}
	return nil
}
