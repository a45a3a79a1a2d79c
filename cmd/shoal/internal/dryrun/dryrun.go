// Package dryrun adds `stack plan`, and --dry-run to the commands that change the swarm.
//
// It decides which commands have the flag and how changes are printed. A dry run is the command itself, spoken to a copy
// of the swarm's records that the daemon keeps for it (see Shoal's package internal/dryrun), so that what is printed is
// what the command would do. It never decides what a change is.
package dryrun

import (
	"bufio"
	"bytes"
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
	"github.com/docker/cli/cli/streams"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
)

const (
	apiPath      = "/shoal/v1/dryruns"
	headerDryRun = "Shoal-Dry-Run" // see Shoal's package internal/dryrun

	// ExitChanges is the exit code of a plan that would change something, as terraform's and diff's are not 0 either.
	ExitChanges = 2
	// maxChangesSize is how many bytes of them are read: a service that is new has some 2,000.
	maxChangesSize = 64 << 20
	// discardTimeout bounds how long the end of a dry run is told to the daemon, which forgets it anyway.
	discardTimeout = 5 * time.Second
)

// commands are those that have the flag.
var Commands = []string{
	"service create", "service update", "service scale", "service rollback", "service rm",
	"stack deploy", "stack rm", "stack rollback",
	"network create", "network rm",
	"secret create", "secret rotate", "secret rm",
	"config create", "config rotate", "config rm",
	"node update", "node promote", "node demote", "node rm", "swarm update", "swarm import",
}

// Cli is a command line whose commands can be tried: while they are, they speak to the copy, and what they say of
// success is not shown.
type Cli struct {
	command.Cli
	api       client.APIClient
	out       *streams.Out
	err       *streams.Out
	in        *streams.In
	stdinData []byte // what in gives
	id        string // of the dry run
}

// NewCli wraps a command line.
func NewCli(c command.Cli) *Cli { return &Cli{Cli: c} }

// InDryRun says whether a command is being tried.
func (c *Cli) InDryRun() bool { return c.api != nil }

// Header is that of requests at paths of Shoal's own; see [daemon.Do].
func (c *Cli) Header() http.Header {
	h := http.Header{}
	if c.id != "" {
		h.Set(headerDryRun, c.id)
	}
	return h
}

// Client is the daemon's API, or the copy's.
func (c *Cli) Client() client.APIClient {
	if c.api != nil {
		return c.api
	}
	return c.Cli.Client()
}

// Out is the standard output, or nothing while a command is tried.
func (c *Cli) Out() *streams.Out {
	if c.out != nil {
		return c.out
	}
	return c.Cli.Out()
}

// Err is the standard error, or nothing while a command is rehearsed.
func (c *Cli) Err() *streams.Out {
	if c.err != nil {
		return c.err
	}
	return c.Cli.Err()
}

// In is the standard input, or what it was given in its place.
func (c *Cli) In() *streams.In {
	if c.in != nil {
		return c.in
	}
	return c.Cli.In()
}

// SetStdin puts a text in the place of the standard input until back is called. A command that is tried first gets it twice.
func (c *Cli) SetStdin(text []byte) (restore func()) {
	in, data := c.in, c.stdinData
	c.stdinData = text
	c.rewindStdin()
	return func() { c.in, c.stdinData = in, data }
}

func (c *Cli) rewindStdin() {
	if c.stdinData != nil {
		c.in = streams.NewIn(io.NopCloser(bytes.NewReader(c.stdinData)))
	}
}

// AddCommands adds the flag and the command to root.
func (c *Cli) AddCommands(root *cobra.Command) {
	for _, name := range Commands {
		cmd := findCommand(root, name)
		if cmd == nil || cmd.RunE == nil {
			continue
		}

		if name == "stack deploy" {
			cmd.Parent().AddCommand(c.newPlanCommand(cmd))
			c.addPlanFlag(cmd)
		}

		c.addDryRunFlag(cmd)
	}
}

func findCommand(c *cobra.Command, path string) *cobra.Command {
	for name := range strings.FieldsSeq(path) {
		i := slices.IndexFunc(c.Commands(), func(x *cobra.Command) bool { return x.Name() == name })
		if i < 0 {
			return nil
		}
		c = c.Commands()[i]
	}
	return c
}

// addDryRunFlag gives a command its --dry-run.
func (c *Cli) addDryRunFlag(cmd *cobra.Command) {
	run := cmd.RunE
	dry := cmd.Flags().Bool("dry-run", false, "Show what would change in the swarm without changing it")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !*dry {
			return run(cmd, args)
		}

		changes, err := c.DryRun(cmd, args, run)
		if err != nil {
			return err
		}

		PrintChanges(c.Out(), changes, planned)
		return nil
	}
}

// addPlanFlag gives `stack deploy` its --plan.
func (c *Cli) addPlanFlag(deploy *cobra.Command) {
	run := deploy.RunE
	ask := deploy.Flags().Bool("plan", false, "Show what would change and ask for confirmation")
	deploy.RunE = func(cmd *cobra.Command, args []string) error {
		if !*ask {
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

// waitFlags are the flags of a deploy that say how it is waited for.
var waitFlags = []string{"detach", "quiet", "timeout", "wait"}

// newPlanCommand is `stack plan`: a deploy that is only tried, with its flags.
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
			changes, err := c.DryRun(deploy, args, run)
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

// DryRun runs a command against a copy of the swarm's records and returns what it changed there.
func (c *Cli) DryRun(cmd *cobra.Command, args []string, run func(*cobra.Command, []string) error) ([]Change, error) {
	id, discard, err := c.createCopy(cmd.Context())
	if err != nil {
		return nil, err
	}
	defer discard()

	if err := c.runOnCopy(cmd, args, run, id, nil); err != nil {
		return nil, err
	}

	var changes []Change
	_, err = daemon.DoJSON(cmd.Context(), c.Cli, http.MethodGet, apiPath+"/"+id, maxChangesSize, &changes)
	return changes, err
}

// Preflight says why a command that makes several changes would be refused, before it makes the first. A daemon that cannot
// try it, such as Docker's, refuses nothing here. Registries are not asked: they refuse nothing, either.
func (c *Cli) Preflight(cmd *cobra.Command, args []string, run func(*cobra.Command, []string) error) error {
	id, discard, err := c.createCopy(cmd.Context())
	if err != nil {
		return nil // what is wrong the command says itself
	}
	defer discard()

	c.err = streams.NewOut(io.Discard)
	defer func() { c.err = nil }()

	if err := c.runOnCopy(cmd, args, run, id, map[string]string{"resolve-image": "never"}); !errdefs.IsNotImplemented(err) {
		return err
	}

	return nil
}

// createCopy has the daemon make a copy, which is there until end is called.
func (c *Cli) createCopy(ctx context.Context) (id string, discard func(), err error) {
	var opened struct{ ID string }
	if _, err := daemon.DoJSON(ctx, c.Cli, http.MethodPost, apiPath, daemon.MaxShortResponse, &opened); err != nil {
		return "", nil, err
	}

	return opened.ID, func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), discardTimeout)
		defer cancel()

		// Best effort: the daemon expires abandoned copies.
		_, _ = daemon.DoJSON(ctx, c.Cli, http.MethodDelete, apiPath+"/"+opened.ID, daemon.MaxShortResponse, &struct{}{})
	}, nil
}

// runOnCopy runs a command against a copy, with other values of its flags.
func (c *Cli) runOnCopy(
	cmd *cobra.Command,
	args []string,
	run func(*cobra.Command, []string) error,
	id string,
	flags map[string]string,
) error {
	api, err := daemon.NewClient(c.Cli.Client(), headerDryRun, id)
	if err != nil {
		return err
	}
	defer api.Close()

	overrides := map[string]string{"detach": "true"} // a copy starts no tasks that could be waited for
	maps.Copy(overrides, flags)
	for name, value := range overrides {
		f := cmd.Flags().Lookup(name)
		if f == nil {
			continue
		}

		oldValue, changed := f.Value.String(), f.Changed
		if err := f.Value.Set(value); err != nil {
			return err
		}

		f.Changed = true
		defer func() {
			_ = f.Value.Set(oldValue) // it had it
			f.Changed = changed
		}()
	}

	c.api, c.out, c.id = api, streams.NewOut(io.Discard), id
	defer func() {
		c.api, c.out, c.id = nil, nil, ""
		c.rewindStdin()
	}()
	return run(cmd, args)
}

// Change is Shoal's httpapi.DryRunChange.
type Change struct {
	Kind     string
	Action   string
	ID, Name string
	Fields   []Field `json:",omitempty"`
	Tasks    *Tasks  `json:",omitempty"`
}

// Tasks is Shoal's httpapi.DryRunTasks.
type Tasks struct {
	Replaced, Started, Stopped int
	Runs                       bool `json:",omitempty"`
}

// Field is Shoal's httpapi.DryRunField.
type Field struct{ Path, From, To string }

var actionSigns = map[string]string{"create": "+", "update": "~", "remove": "-"}

// Tense is how changes are spoken of.
type Tense struct{ noChanges, countFormat string }

// Changes that would be made, and those that were.
var (
	planned = Tense{"Nothing would change.", "%d to %s"}
	Applied = Tense{"Nothing has changed.", "%d %sd"}
)

// PrintChanges prints changes for people.
func PrintChanges(w io.Writer, changes []Change, t Tense) {
	counts := map[string]int{}
	for _, c := range changes {
		counts[c.Action]++
		fmt.Fprintf(w, "%s %s %s%s\n", actionSigns[c.Action], c.Kind, c.Name, describeTaskChanges(c))
		for _, f := range c.Fields {
			switch {
			case f.From == "":
				fmt.Fprintf(w, "    %s: %s\n", f.Path, oneLine(f.To))
			case f.To == "":
				fmt.Fprintf(w, "    %s: %s → (none)\n", f.Path, oneLine(f.From))
			default:
				fmt.Fprintf(w, "    %s: %s → %s\n", f.Path, oneLine(f.From), oneLine(f.To))
			}
		}
	}

	if len(changes) == 0 {
		fmt.Fprintln(w, t.noChanges)
		return
	}

	var parts []string
	for _, a := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf(t.countFormat, counts[a], a))
	}

	fmt.Fprintf(w, "\n%s.\n", strings.Join(parts, ", "))
}

// describeTaskChanges says what becomes of a service's tasks.
func describeTaskChanges(c Change) string {
	if c.Tasks == nil {
		return ""
	}

	var parts []string
	if c.Tasks.Runs {
		parts = append(parts, "the job runs")
	}

	for _, x := range []struct {
		n    int
		what string
	}{{c.Tasks.Replaced, "replaced"}, {c.Tasks.Started, "started"}, {c.Tasks.Stopped, "stopped"}} {
		switch x.n {
		case 0:
		case 1:
			parts = append(parts, "1 task "+x.what)
		default:
			parts = append(parts, fmt.Sprintf("%d tasks %s", x.n, x.what))
		}
	}

	if len(parts) == 0 {
		if c.Action == "update" {
			return " (no task is touched)"
		}

		return ""
	}

	return " (" + strings.Join(parts, ", ") + ")"
}

// maxValueWidth is how many characters of a value are printed.
const maxValueWidth = 120

func oneLine(s string) string {
	r := []rune(strings.ReplaceAll(s, "\n", `\n`))
	if len(r) > maxValueWidth {
		return string(r[:maxValueWidth]) + "…"
	}
	return string(r)
}
