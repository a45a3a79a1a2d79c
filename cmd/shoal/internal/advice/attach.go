package advice

import (
	"cmp"
	"context"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/streams"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Begin returns a context with the invocation of a client whose global flags have just been parsed.
func Begin(ctx context.Context, globals *pflag.FlagSet, getenv func(string) string) context.Context {
	in := &Invocation{shell: readShell(getenv)}
	for _, name := range []string{"config", "context", "host", "tls", "tlsverify", "tlscacert", "tlscert", "tlskey"} {
		switch f := globals.Lookup(name); {
		case !f.Changed:
		case f.NoOptDefVal != "":
			in.swarmFlags = append(in.swarmFlags, "--"+name+"="+f.Value.String())
		default:
			in.swarmFlags = append(in.swarmFlags, "--"+name, f.Value.String())
		}
	}

	// People set these variables for a single command, as in `DOCKER_CONTEXT=prod shoal deploy`. A token or a socket's
	// path is set for a whole shell or job.
	if !globals.Changed("context") && !globals.Changed("host") && getenv("SHOAL_TOKEN") == "" {
		host, name := cmp.Or(getenv("SHOAL_HOST"), getenv("DOCKER_HOST")), getenv("DOCKER_CONTEXT")
		if strings.HasPrefix(host, "ssh://") {
			in.swarmFlags = append(in.swarmFlags, "--host", host)
		} else if host == "" && name != "" {
			in.swarmFlags = append(in.swarmFlags, "--context", name)
		}
	}
	return context.WithValue(ctx, invocationKey{}, in)
}

// readShell returns the project that the environment selects, which it may do for this command only.
func readShell(getenv func(string) string) Project {
	split := func(name, separator string) []string {
		return slices.DeleteFunc(strings.Split(getenv(name), separator), func(item string) bool { return item == "" })
	}

	return Project{
		Name:     getenv("COMPOSE_PROJECT_NAME"),
		Files:    split("COMPOSE_FILE", cmp.Or(getenv("COMPOSE_PATH_SEPARATOR"), string(os.PathListSeparator))),
		EnvFiles: split("COMPOSE_ENV_FILES", ","),
		Profiles: strings.Fields(strings.ReplaceAll(getenv("COMPOSE_PROFILES"), ",", " ")),
	}
}

var (
	// switchingCommands end with another swarm as the current context, which is the one that their advice is for.
	switchingCommands = []string{"up", "context", "cloud create"}
	// projectGroups are the top-level commands whose output may advise a command that reads a project's files.
	projectGroups = []string{"deploy", "compose", "stack", "status", "env", "files"}
	// messageGroups are the other top-level commands whose output has advice. That of the rest belongs to containers
	// and images, or is the manual.
	messageGroups = []string{
		"service", "secret", "volume", "backup", "node", "swarm", "edge", "dns", "alert", "policy", "registry", "token",
		"console", "doctor", "ports", "upgrade", "takeover", "cloud",
	}
	// dataCommands are the subcommands of those groups that print the user's data, which must arrive as it is.
	dataCommands = []string{
		"logs", "run", "exec", "cp", "top", "inspect", "config", "get", "password", "backup", "ps", "diff",
	}
)

// Attach makes all commands below root complete the advice in their output.
func Attach(root *cobra.Command, dc *command.DockerCli) {
	for _, c := range root.Commands() {
		Attach(c, dc)

		if run := c.RunE; run != nil {
			c.RunE = func(cmd *cobra.Command, args []string) error {
				if err := findInvocation(cmd.Context(), cmd).enter(dc, cmd, args); err != nil {
					return err
				}
				return run(cmd, args)
			}
		}
	}
}

// CompleteError completes the advice in the error of a command. The result wraps err, so its class and exit code stay.
func CompleteError(ctx context.Context, cmd *cobra.Command, err error) error {
	in := findInvocation(ctx, cmd)
	if in == nil || err == nil || strings.Contains(err.Error(), "\nUsage:") {
		return err
	}

	in.readProject(cmd, cmd.Flags().Args()) // the command may have failed before it ran
	if completed := in.Complete(err.Error()); completed != err.Error() {
		return completedError{err, completed}
	}
	return err
}

// findInvocation returns the invocation whose flags the advice of a command repeats, or nil.
func findInvocation(ctx context.Context, cmd *cobra.Command) *Invocation {
	for c := cmd; c != nil; c = c.Parent() {
		// A manager runs a hidden command for other users, through a socket of its own.
		if c.Hidden || slices.Contains(switchingCommands, pathOf(c)) {
			return nil
		}
	}
	return From(ctx)
}

func pathOf(c *cobra.Command) string { return strings.TrimPrefix(c.CommandPath(), "shoal ") }

// enter prepares the invocation for a command. One command may run another, as `compose up` runs `compose logs`.
func (in *Invocation) enter(dc *command.DockerCli, cmd *cobra.Command, args []string) error {
	if in == nil {
		return nil
	}

	printsData := slices.Contains(dataCommands, cmd.Name())

	in.mu.Lock()
	isFirst := !in.hasEntered
	in.hasEntered, in.passesData = true, printsData
	in.mu.Unlock()
	if !isFirst {
		return nil
	}

	in.readProject(cmd, args)
	group, _, _ := strings.Cut(pathOf(cmd), " ")
	lacksSwarm := slices.Contains(messageGroups, group) && len(in.swarmFlags) > 0
	if printsData || (!lacksSwarm && !slices.Contains(projectGroups, group)) {
		return nil
	}

	if format, _ := cmd.Flags().GetString("format"); format == "" || format == "table" {
		if err := in.redirect(dc, dc.Out, command.WithOutputStream); err != nil {
			return err
		}
	}
	return in.redirect(dc, dc.Err, command.WithErrorStream)
}

// redirect puts a [completingWriter] in front of one of the client's streams.
func (in *Invocation) redirect(
	dc *command.DockerCli, stream func() *streams.Out, replace func(io.Writer) command.CLIOption,
) error {
	original := stream()
	if err := replace(completingWriter{original, in})(dc); err != nil {
		return err
	}

	stream().SetIsTerminal(original.IsTerminal())
	return nil
}

// readProject records the project that a command's flags, its arguments and the shell name.
func (in *Invocation) readProject(cmd *cobra.Command, args []string) {
	path := pathOf(cmd)
	group, _, _ := strings.Cut(path, " ")
	if !slices.Contains(projectGroups, group) {
		return
	}

	// `compose` has these flags itself, and its subcommands may have others of the same name, as `run --env-file`.
	flags := cmd.Flags()
	if group == "compose" && path != group {
		flags = cmd.Parent().Flags()
	}

	var p Project
	p.Name, _ = flags.GetString("project-name")
	p.Files, _ = flags.GetStringArray("file")
	p.EnvFiles, _ = flags.GetStringArray("env-file")
	p.Profiles, _ = flags.GetStringArray("profile")
	p.Preview, _ = cmd.Flags().GetString("preview")

	isStackDeploy := path == "stack deploy" || path == "stack plan"
	if isStackDeploy {
		p.Files, _ = flags.GetStringSlice("compose-file")
	}
	if isStackDeploy && len(args) > 0 {
		p.Name = args[0]
	}

	namesStack := group == "stack" || (group == "status" && len(args) > 0)
	if !namesStack {
		p.Name = cmp.Or(p.Name, in.shell.Name)
		if len(p.Files) == 0 {
			p.Files = in.shell.Files
		}
		if len(p.EnvFiles) == 0 {
			p.EnvFiles = in.shell.EnvFiles
		}
	}
	if !namesStack || isStackDeploy {
		p.Profiles = slices.Concat(p.Profiles, in.shell.Profiles)
	}

	in.mu.Lock()
	defer in.mu.Unlock()

	in.project, in.isDeploy = p, isStackDeploy || path == "deploy" || path == "compose up"
}

type completedError struct {
	error
	text string
}

func (e completedError) Error() string { return e.text }
func (e completedError) Unwrap() error { return e.error }

// completingWriter relies on its users to write a command in one piece.
type completingWriter struct {
	w  io.Writer
	in *Invocation
}

// Write implements [io.Writer].
func (c completingWriter) Write(p []byte) (int, error) {
	c.in.mu.Lock()
	passesData := c.in.passesData
	c.in.mu.Unlock()
	if passesData {
		return c.w.Write(p)
	}

	if _, err := io.WriteString(c.w, c.in.Complete(string(p))); err != nil {
		return 0, err
	}
	return len(p), nil
}
