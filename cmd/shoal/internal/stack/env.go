package stack

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// maxEnvInput limits what `env` reads from a file or from standard input, in bytes. Comments and UTF-16 take room too.
const maxEnvInput = 1 << 20

// envCommand is one run of a subcommand of `env`.
type envCommand struct {
	cli     *dryrun.Cli
	cmd     *cobra.Command
	store   deploy.VariableStore
	project compose.Options // has no files outside a project's folder
	file    string          // the value of --for

	importPath string // the file that `import` reads, or "" for standard input
}

func newEnvCommand(dockerCLI *dryrun.Cli) *cobra.Command {
	cmd := managerCommand(&cobra.Command{
		Use:   "env",
		Short: "Manage the variables that the swarm stores for a stack",
		Long: `Manage the variables that the swarm stores for a stack. Every deploy uses them,
from any clone, from CI, from Git and from the console.

Your shell and --env-file take precedence over a stored variable, and a stored
variable takes precedence over .env.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	})

	imp := newEnvSubcommand(dockerCLI, (*envCommand).runImport, &cobra.Command{
		Use:   "import [OPTIONS] FILE|-",
		Short: "Store the variables of an env file",
		Long: `Store the variables of an env file, without deploying. Other stored variables
are kept.

If the Compose file names FILE in env_file, the variables serve that entry.
Otherwise they fill in the Compose file's placeholders, as .env does.

A value such as postgres://app:${DB_PASSWORD}@db keeps its reference, and
changes when you change the stored DB_PASSWORD.`,
		Args: cli.ExactArgs(1),
	})

	set := newEnvSubcommand(dockerCLI, (*envCommand).runSet, &cobra.Command{
		Use:   "set [OPTIONS] NAME=VALUE...",
		Short: "Store variables, and deploy the stack with them",
		Long: `Store variables, and deploy the stack's live revision with them. The files in
your folder are not deployed. If no revision is live, only store the variables.`,
		Args: cli.RequiresMinArgs(1),
	})
	set.Flags().Bool("generate", false, "Give each NAME a random value, unless it has a value")
	set.Flags().Bool("stdin", false, "Read the value of one NAME from standard input")
	addRedeployFlags(set)

	rm := newEnvSubcommand(dockerCLI, (*envCommand).runRemove, &cobra.Command{
		Use:     "rm [OPTIONS] NAME...",
		Aliases: []string{"remove"},
		Short:   "Remove variables, and deploy the stack without them",
	})
	rm.Flags().Bool("all", false, "Delete all variables and generated secrets of a removed stack")
	rm.Flags().BoolP("yes", "y", false, "With --all, do not ask for confirmation")
	addRedeployFlags(rm)

	ls := newEnvSubcommand(dockerCLI, (*envCommand).runList, &cobra.Command{
		Use:     "ls [OPTIONS]",
		Aliases: []string{"list"},
		Short:   "List the stored variables, without their values",
		Args:    cli.NoArgs,
	})
	daemon.AddFormatFlag(ls, new(string))
	addAllStacksFlag(ls, dockerCLI)

	get := newEnvSubcommand(dockerCLI, (*envCommand).runGet, &cobra.Command{
		Use:   "get [OPTIONS] NAME",
		Short: "Print the value of a stored variable",
		Args:  cli.ExactArgs(1),
	})

	cmd.AddCommand(imp, set, rm, ls, get, newEnvAcceptCommand(dockerCLI))
	return cmd
}

// newEnvSubcommand gives cmd the flags that select a set of variables, and makes it call run.
func newEnvSubcommand(
	dockerCLI *dryrun.Cli,
	run func(*envCommand, context.Context, []string) error,
	cmd *cobra.Command,
) *cobra.Command {
	flags := cmd.Flags()
	name := flags.StringP("project-name", "p", "", "Name of the stack (default that of this folder's project)")
	flags.StringArrayP("file", "f", nil, "Compose file (default compose.yaml)")
	file := flags.String("for", "", "Use the variables for the env_file entry with this `path`")
	forPreviews := flags.Bool("previews", false, "Use the variables for the stack's previews")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		e := &envCommand{cli: dockerCLI, cmd: cmd, project: fileOptions(flags, dockerCLI)}
		if *file != "" {
			e.file = filepath.ToSlash(filepath.Clean(*file))
		}

		stack, err := compose.FindProject(&e.project, *name)
		switch {
		case errors.Is(err, compose.ErrNoProject) && *name == "":
			return errors.New("there is no compose.yaml in this folder or above it: name the stack with -p")
		case errors.Is(err, compose.ErrNoProject):
			stack = *name
		case err != nil:
			return err
		}

		ctx, closeConnections := daemon.KeepConnections(cmd.Context(), dockerCLI.Client())
		defer closeConnections()

		e.store = deploy.VariableStore{Cli: dockerCLI, Stack: stack, ForPreviews: *forPreviews}
		return run(e, ctx, args)
	}
	return managerCommand(cmd)
}

func addRedeployFlags(cmd *cobra.Command) {
	cmd.Flags().Bool("no-deploy", false, "Only store the change, for the next deploy")
	cmd.Flags().BoolP("detach", "d", false, "Exit without waiting for the stack to converge")
	addWaitFlags(cmd, true, "Wait for the stack to converge, and explain why if it does not")
	addAllowFlag(cmd.Flags())
}

func (e *envCommand) runImport(ctx context.Context, args []string) (err error) {
	var source io.Reader = e.cli.In()
	if args[0] != "-" {
		f, err := os.Open(args[0])
		if err != nil {
			return err
		}
		defer f.Close()

		source, e.importPath = f, args[0]
	}

	edit := shoalapi.VariableEdit{VariableChange: cluster.VariableChange{File: e.file}, OnlyStores: true}
	edit.Import, err = readEnvInput(source)
	if err != nil {
		return err
	}
	return e.edit(ctx, edit)
}

func readEnvInput(r io.Reader) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, maxEnvInput+1))
	if len(data) > maxEnvInput {
		return nil, fmt.Errorf("the input is too large: a stack can store %d KiB of variables", cluster.MaxVariablesSize>>10)
	}
	return data, err
}

func (e *envCommand) runSet(ctx context.Context, args []string) error {
	generates, readsStdin := isSet(e.cmd.Flags(), "generate"), isSet(e.cmd.Flags(), "stdin")
	if readsStdin && (generates || len(args) > 1) {
		return errors.New("--stdin reads one value: give one NAME, and leave out --generate")
	}

	change := cluster.VariableChange{File: e.file, Set: map[string]string{}}
	for i, arg := range args {
		switch name, value, hasValue := strings.Cut(arg, "="); {
		case hasValue && (generates || readsStdin):
			return fmt.Errorf("--generate and --stdin supply the value: write only %.40s", name)
		case hasValue:
			change.Set[name] = value
		case generates:
			change.Generate = append(change.Generate, name)
		case readsStdin:
			data, err := readEnvInput(e.cli.In())
			if err != nil {
				return err
			}
			if len(data) == 0 { // the command before the pipe has probably failed
				return fmt.Errorf("standard input is empty: for an empty value, write %.40s=", name)
			}

			change.Set[name] = strings.TrimSuffix(string(compose.PlainText(data)), "\n")
		default: // the argument may be part of a password
			return fmt.Errorf("argument %d has no value: write NAME=VALUE, or use --generate or --stdin", i+1)
		}
	}
	return e.edit(ctx, shoalapi.VariableEdit{VariableChange: change})
}

func (e *envCommand) runRemove(ctx context.Context, names []string) error {
	switch removesAll := isSet(e.cmd.Flags(), "all"); {
	case !removesAll && len(names) == 0:
		return errors.New("name the variables to remove, or use --all")
	case !removesAll:
		return e.edit(ctx, shoalapi.VariableEdit{VariableChange: cluster.VariableChange{File: e.file, Remove: names}})
	case len(names) > 0 || e.file != "":
		return errors.New("--all removes every variable: leave out the names and --for")
	}

	question := "Volumes and backups of stack " + e.store.Stack + " may still need its passwords.\n" +
		"Delete all its variables and generated secrets?"
	if e.store.ForPreviews {
		question = "Delete all variables for the previews of stack " + e.store.Stack + "?"
	}
	if !isSet(e.cmd.Flags(), "yes") {
		if err := confirm(ctx, e.cli, question, "--yes"); err != nil {
			return err
		}
	}
	return e.store.RemoveAll(ctx)
}

// edit makes a change, and waits for its deploy as the flags ask.
func (e *envCommand) edit(ctx context.Context, edit shoalapi.VariableEdit) (err error) {
	flags := e.cmd.Flags()
	edit.OnlyStores, edit.ForPreviews = edit.OnlyStores || isSet(flags, "no-deploy"), e.store.ForPreviews
	if !edit.OnlyStores && !edit.ForPreviews {
		if err := checkUpgrade(ctx, e.cli); err != nil {
			return err
		}
	}

	opts := deploy.Defaults(deploy.FromFolder)
	opts.Stack, opts.Finish, opts.Ask = e.store.Stack, daemon.Finish, askAboutLosses(e.cli)
	opts.Compose, opts.ImportPath = e.project, e.importPath
	opts.AcceptsPauses = true // an error would advise correcting the variable
	if flags.Changed("timeout") {
		opts.Timeout, opts.IsTimeoutGiven = timeoutOf(flags), true
	}
	if opts.Timeout <= 0 {
		return errNoTimeout
	}

	opts.Allow, err = readAllowFlag(flags)
	if err != nil {
		return err
	}

	submitted, err := deploy.EditVariables(ctx, e.cli, opts, edit)
	if err != nil || submitted.ID == "" || e.cli.InDryRun() {
		return err
	}
	if isSet(flags, "detach") || !isSet(flags, "wait") {
		submitted.Detach()
		return nil
	}

	if err := submitted.Wait(ctx); err != nil {
		return fmt.Errorf("%w\n%s", err, submitted.DescribeFailedEdit(ctx))
	}
	return nil
}

func (e *envCommand) runGet(ctx context.Context, args []string) error {
	stored, err := e.store.Fetch(ctx, true)
	if err != nil {
		return err
	}

	id, err := stored.Resolve(e.file, args[0])
	if err != nil {
		return err
	}

	v, exists := stored.Find(id)
	if !exists {
		return fmt.Errorf("variable %s is not stored for stack %s: see 'shoal env ls'", id, e.store.Stack)
	}
	if e.cli.Out().IsTerminal() {
		v.Value = daemon.PrintableLines(v.Value)
	}

	_, err = fmt.Fprintln(e.cli.Out(), v.Value)
	return err
}

func (e *envCommand) runList(ctx context.Context, _ []string) error {
	if err := daemon.CheckRole(ctx, e.cli, cluster.RoleViewer, e.store.Stack); err != nil {
		return err
	}

	stored, err := e.store.Fetch(ctx, false)
	if err != nil {
		return err
	}

	listed := listVariables(stored.Variables, stored.AwaitsAcceptance, e.file)
	body, err := json.Marshal(listed)
	if err != nil {
		return err
	}

	format, _ := e.cmd.Flags().GetString("format")
	return daemon.Print(e.cli, format, body, func(out io.Writer) {
		w := daemon.NewTable(out, 10, "NAME", "FOR", "CHANGED BY", "CHANGED")
		for _, v := range listed {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", v.Name, v.File, daemon.Printable(v.ChangedBy), daemon.FormatTime(v.ChangedAt))
		}
		_ = w.Flush() // as for any other output

		if len(stored.GeneratedSecrets) > 0 { // scripts count the table's lines
			line := "Generated secrets: " + strings.Join(stored.GeneratedSecrets, ", ")
			fmt.Fprintln(e.cli.Err(), progress.Wrap(line, "  "))
		}
		if len(stored.AwaitsAcceptance) > 0 {
			line := "Changed by an operator, and not accepted by an admin: " + joinVariables(stored.AwaitsAcceptance)
			fmt.Fprintln(e.cli.Err(), progress.Wrap(line, "  "))
		}
	}, listed...)
}
