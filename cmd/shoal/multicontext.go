package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
)

// maxSharedInput limits a file on standard input, which is kept for all contexts.
const maxSharedInput = 64 << 20

// contextRun repeats a `stack deploy` or `stack plan` for --context A,B. Each context gets a process of its own,
// because docker/cli binds a process to one daemon.
type contextRun struct {
	cmd *cobra.Command
	// globals and args are the command line before and from the command's name.
	globals []string
	args    []string
	input   []byte // nil unless a file is read from standard input
}

// runInContexts runs args in each of the comma-separated contexts, and stops at the first that fails.
func runInContexts(ctx context.Context, dc command.Cli, root *cobra.Command, list string, args []string) error {
	names, err := parseContexts(dc, list)
	if err != nil {
		return err
	}

	r, err := newContextRun(root, args)
	if err != nil {
		return err
	}
	if help, _ := r.cmd.Flags().GetBool("help"); help {
		return r.cmd.Help()
	}

	if r.cmd.Name() == "deploy" { // the wait prints nothing, and the user did not ask for it
		fmt.Fprintf(dc.Err(), "Waiting up to %s (--timeout) for each context's tasks.\n", r.cmd.Flag("timeout").Value)
	}

	var outcome error
	for i, name := range names {
		fmt.Fprintf(dc.Err(), "Context %s:\n", name)
		err := r.runIn(ctx, name)
		switch exit, exited := errors.AsType[*exec.ExitError](err); {
		case err == nil:
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case exited && exit.ExitCode() == dryrun.ExitChanges && r.cmd.Name() == "plan":
			outcome = cli.StatusError{StatusCode: dryrun.ExitChanges}
		default:
			return fmt.Errorf("context %s failed (%w)%s%s",
				name, err, listContexts("done", names[:i]), listContexts("not tried", names[i+1:]))
		}
	}

	return outcome
}

func listContexts(title string, names []string) string {
	if len(names) == 0 {
		return ""
	}
	return "; " + title + ": " + strings.Join(names, ", ")
}

func parseContexts(dc command.Cli, list string) (names []string, err error) {
	for name := range strings.SplitSeq(list, ",") {
		name = strings.TrimSpace(name)
		if name == "" || slices.Contains(names, name) {
			return nil, fmt.Errorf("invalid --context %q: name each context once, as in paris,berlin", list)
		}
		if _, err := dc.ContextStore().GetMetadata(name); err != nil {
			return nil, fmt.Errorf("context %q not found: see 'shoal context ls'", name)
		}

		names = append(names, name)
	}

	return names, nil
}

func newContextRun(root *cobra.Command, args []string) (*contextRun, error) {
	cmd, rest, err := root.Find(args)
	if err != nil || !slices.Contains([]string{"shoal stack deploy", "shoal stack plan"}, cmd.CommandPath()) {
		return nil, errors.New("only 'stack deploy' and 'stack plan' take several contexts: run this once for each")
	}

	// After a "--", a further --context would not count.
	globals := slices.Clone(os.Args[1 : len(os.Args)-len(args)])
	globals = slices.DeleteFunc(globals, func(s string) bool { return s == "--" })
	r := &contextRun{cmd: cmd, globals: globals, args: []string{"stack", cmd.Name()}}

	// The flags are not set, since some would read their files.
	if err := cmd.Flags().ParseAll(rest, r.inspectFlag); err != nil {
		return nil, err
	}

	if cmd.Name() == "deploy" { // a deploy has succeeded only once its tasks run
		r.args = append(r.args, "--wait")
	}

	r.args = append(r.args, rest...)
	return r, nil
}

// inspectFlag makes sure that every context gets the same files.
func (r *contextRun) inspectFlag(f *pflag.Flag, value string) (err error) {
	if f.Name == "help" || f.Name == "timeout" {
		return f.Value.Set(value)
	}
	if f.Name != "compose-file" {
		return nil
	}

	for file := range strings.SplitSeq(value, ",") {
		if info, err := os.Stat(file); err == nil && info.Mode()&os.ModeNamedPipe != 0 {
			return fmt.Errorf("%s is a pipe, which only one context could read: use a file, or - for stdin", file)
		}
		if file == "-" && r.input == nil {
			r.input, err = io.ReadAll(io.LimitReader(os.Stdin, maxSharedInput+1))
		}
	}

	if len(r.input) > maxSharedInput {
		return fmt.Errorf("standard input has more than %d MiB", maxSharedInput>>20)
	}
	return err
}

func (r *contextRun) runIn(ctx context.Context, name string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}

	// The last --context wins.
	child := exec.CommandContext(ctx, self, slices.Concat(r.globals, []string{"--context", name}, r.args)...)
	child.Stdin, child.Stdout, child.Stderr = os.Stdin, os.Stdout, os.Stderr
	if r.input != nil {
		child.Stdin = bytes.NewReader(r.input)
	}

	return child.Run()
}
