package stack

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/upload"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/filelist"
	"shoal.dev/shoal/internal/lib/text"
)

func newFilesCommand(dockerCLI *dryrun.Cli) *cobra.Command {
	cmd := managerCommand(&cobra.Command{
		Use:   "files",
		Short: "Compare and copy the files of writable ./ mounts",
		Long: `Compare and copy the files of writable ./ mounts. The server has its own version
of such a folder, to which containers write. A deploy brings your changes there,
and stops if that would undo theirs. These commands settle the rest.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	})

	status := newFilesSubcommand(dockerCLI, filesCommand.status, &cobra.Command{
		Use:   "status [OPTIONS] [PATH...]",
		Short: "List what differs here, on the server, or on both",
	})

	pull := newFilesSubcommand(dockerCLI, filesCommand.pull, &cobra.Command{
		Use:   "pull [OPTIONS] [PATH...]",
		Short: "Bring the server's files here",
		Long: `Bring the server's files here: those at a PATH, or else all that containers have
changed. It asks before it overwrites a change of yours.`,
	})
	pull.Flags().BoolP("yes", "y", false, "Overwrite your own changes without asking")
	pull.Flags().Bool("replaced", false, "Bring what pushes and rollbacks have set aside")

	push := newFilesSubcommand(dockerCLI, filesCommand.push, &cobra.Command{
		Use:   "push [OPTIONS] [PATH...]",
		Short: "Send your files to the server, and set its own aside",
		Long: `Send your files to the server: those at a PATH, or else all that you have changed.
A folder at a PATH becomes equal to yours, so it asks before containers' other
files there go. Running containers see yours at once. What they replace is set
aside, and 'shoal files pull --replaced' gets it back.`,
	})
	push.Flags().BoolP("yes", "y", false, "Replace a whole folder without asking")

	ignore := newFilesSubcommand(dockerCLI, filesCommand.ignore, &cobra.Command{
		Use:   "ignore [OPTIONS] PATH...",
		Short: "Leave the server's version of a path as it is from now on",
		Args:  cli.RequiresMinArgs(1),
	})
	ignore.Flags().Bool("undo", false, "Let deploys bring your changes to the path again")

	cmd.AddCommand(status, pull, push, ignore)
	return cmd
}

// filesCommand is a run of a subcommand of `files`.
type filesCommand struct {
	*cobra.Command
	cli  *dryrun.Cli
	sync *upload.Sync
}

func newFilesSubcommand(
	dockerCLI *dryrun.Cli, run func(filesCommand, context.Context, []string) error, cmd *cobra.Command,
) *cobra.Command {
	flags := cmd.Flags()
	flags.StringArrayP("file", "f", nil, "Compose file (default compose.yaml)")
	_ = cmd.MarkFlagFilename("file", "yaml", "yml") // the flag exists
	flags.StringP("project-name", "p", "", "Name of the stack (default the file's name key, or the folder's name)")
	flags.StringArray("env-file", nil, "Read variables from this file instead of .env")

	cmd.RunE = func(cmd *cobra.Command, paths []string) error {
		opts := deploy.Defaults(deploy.FromFolder)
		opts.Stack, _ = flags.GetString("project-name")
		opts.Compose = fileOptions(flags, dockerCLI)
		opts.Compose.Profiles = []string{"*"}

		sync, err := deploy.OpenFiles(cmd.Context(), dockerCLI, opts)
		if err != nil {
			return err
		}

		dockerCLI.EndMasking()
		return run(filesCommand{cmd, dockerCLI, sync}, cmd.Context(), paths)
	}
	return cmd
}

func (c filesCommand) status(ctx context.Context, paths []string) error {
	found, err := c.sync.Status(ctx, paths)
	if err != nil {
		return err
	}

	var here, server, both []upload.Difference
	for _, d := range found {
		switch {
		case d.IsChangedHere() && d.IsChangedOnServer():
			both = append(both, d)
		case d.IsChangedHere():
			here = append(here, d)
		default:
			server = append(server, d)
		}
	}

	out := c.cli.Out()
	mine := func(d upload.Difference) string { return describeChange(d.Agreed, d.Here) }
	theirs := func(d upload.Difference) string { return describeChange(d.Agreed, d.Server) }
	printDifferences(out, "Changed on both sides, which stops a deploy:", both, mine)
	printDifferences(out, "Changed here, for the next deploy:", here, mine)
	printDifferences(out, "Changed on the server:", server, theirs)
	if len(found) == 0 {
		fmt.Fprintln(out, "Nothing differs.")
	}

	var ignored []string
	for _, name := range c.sync.Stack.Before.Ignored {
		ignored = append(ignored, compose.FormatPath(name))
	}
	if len(ignored) > 0 {
		fmt.Fprintln(out, progress.Wrap("Deploys leave the server's version of "+text.List(ignored)+".", "  "))
	}
	return nil
}

func describeChange(from, to filelist.Content) string {
	switch {
	case from == filelist.Absent:
		return "new"
	case to == filelist.Absent:
		return "deleted"
	}
	return "changed"
}

// printDifferences prints a line for each path. A new or deleted folder stands for its content.
func printDifferences(out io.Writer, title string, all []upload.Difference, describe func(upload.Difference) string) {
	type line struct {
		kind, name string
		files      int
	}

	var lines []*line
	folders := map[string]*line{}
	for _, d := range all {
		l, isFolder := folders[path.Dir(d.Path)], strings.HasSuffix(d.Format(), "/")
		if l == nil || l.kind != describe(d) {
			l = &line{kind: describe(d), name: text.Printable(d.Format())}
			lines = append(lines, l)
		} else if !isFolder {
			l.files++
		}
		if isFolder {
			folders[d.Path] = l
		}
	}

	if len(lines) > 0 {
		fmt.Fprintln(out, title)
	}
	for _, l := range lines {
		if l.files > 0 {
			l.name += fmt.Sprintf(" (%d %s)", l.files, text.Plural(l.files, "file"))
		}
		fmt.Fprintf(out, "  %-8s %s\n", l.kind, l.name)
	}
}

func (c filesCommand) confirm(ctx context.Context, question string) error {
	if isSet(c.Flags(), "yes") {
		return nil
	}
	return prompt.Confirm(ctx, c.cli, progress.Wrap(question, "  "), "nothing was changed; --yes skips the question")
}

func (c filesCommand) pull(ctx context.Context, paths []string) error {
	options := upload.PullOptions{IsOfSetAside: isSet(c.Flags(), "replaced")}
	options.Confirm = func(ctx context.Context, changed []string) error {
		return c.confirm(ctx, "This overwrites your changes to "+text.Printable(text.ListSome(changed, 3))+".")
	}

	pulled, err := c.sync.Pull(ctx, paths, options)
	describe := func(d upload.Difference) string { return describeChange(d.Here, d.Server) }
	printDifferences(c.cli.Out(), "Pulled:", pulled, describe)
	if err == nil && len(pulled) == 0 {
		fmt.Fprintln(c.cli.Out(), "Nothing to pull.")
	}

	if i := slices.IndexFunc(pulled, upload.Difference.IsOpen); i >= 0 {
		c.sync.Stack.Progress.Warnf("a container is writing to %s: for a sound copy of a database, stop its service first",
			text.Printable(pulled[i].Format()))
	}
	return err
}

func (c filesCommand) push(ctx context.Context, paths []string) error {
	pushed, err := c.sync.Push(ctx, paths, func(ctx context.Context, undone []string) error {
		return c.confirm(ctx, "This replaces the whole folder, and also sets aside what containers have written to "+
			text.Printable(text.ListSome(undone, 3))+". To send only some files, name them instead. Continue?")
	})
	describe := func(d upload.Difference) string { return describeChange(d.Server, d.Here) }
	printDifferences(c.cli.Out(), "Pushed:", pushed, describe)

	switch {
	case slices.ContainsFunc(pushed, func(d upload.Difference) bool { return d.Server != filelist.Absent }):
		fmt.Fprintln(c.cli.Out(), "The server's versions are set aside. To bring them here:\n  shoal files pull --replaced")
	case err == nil && len(pushed) == 0:
		fmt.Fprintln(c.cli.Out(), "Nothing to push.")
	}
	return err
}

func (c filesCommand) ignore(ctx context.Context, paths []string) error {
	request := shoalapi.IgnoredFiles{Undo: isSet(c.Flags(), "undo")}
	for _, typed := range paths {
		source, err := c.sync.Stack.FindSource(typed)
		switch {
		case err != nil:
		case !request.Undo:
			err = c.sync.CheckInLastingFolder(typed)
		case !slices.Contains(c.sync.Stack.Before.Ignored, source):
			err = fmt.Errorf("%s is not ignored: see 'shoal files status'", typed)
		}
		if err != nil {
			return err
		}
		request.Paths = append(request.Paths, source)
	}

	route := shoalapi.PathIgnoredFiles.For(c.sync.Stack.Name)
	if err := daemon.SendJSON(ctx, c.cli, http.MethodPost, route, request, nil); err != nil {
		return daemon.WithoutPreamble(err)
	}

	outcome := "Deploys and rollbacks leave the server's version of %s."
	if request.Undo {
		outcome = "Deploys bring your changes to %s again."
	}
	fmt.Fprintln(c.cli.Out(), progress.Wrap(fmt.Sprintf(outcome, text.List(paths)), "  "))
	return nil
}
