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
	path   = "/shoal/v1/dryruns"
	header = "Shoal-Dry-Run" // see Shoal's package internal/dryrun

	// ExitChanges is the exit code of a plan that would change something, as terraform's and diff's are not 0 either.
	ExitChanges = 2
	// maxChanges is how many bytes of them are read: a service that is new has some 2,000.
	maxChanges = 64 << 20
	// endTimeout bounds how long the end of a dry run is told to the daemon, which forgets it anyway.
	endTimeout = 5 * time.Second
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
	api client.APIClient
	out *streams.Out
	err *streams.Out
	in  *streams.In
	fed []byte // what in gives
	id  string // of the dry run
}

// NewCli wraps a command line.
func NewCli(c command.Cli) *Cli { return &Cli{Cli: c} }

// Trying says whether a command is being tried.
func (c *Cli) Trying() bool { return c.api != nil }

// Header is that of requests at paths of Shoal's own; see [daemon.Ask].
func (c *Cli) Header() http.Header {
	h := http.Header{}
	if c.id != "" {
		h.Set(header, c.id)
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

// Feed puts a text in the place of the standard input until back is called. A command that is tried first gets it twice.
func (c *Cli) Feed(text []byte) (back func()) {
	in, fed := c.in, c.fed
	c.fed = text
	c.rewind()
	return func() { c.in, c.fed = in, fed }
}

func (c *Cli) rewind() {
	if c.fed != nil {
		c.in = streams.NewIn(io.NopCloser(bytes.NewReader(c.fed)))
	}
}

// AddCommands adds the flag and the command to root.
func (c *Cli) AddCommands(root *cobra.Command) {
	for _, name := range Commands {
		cmd := find(root, name)
		if cmd == nil || cmd.RunE == nil {
			continue
		}

		if name == "stack deploy" {
			cmd.Parent().AddCommand(c.planCommand(cmd))
			c.addPlanFlag(cmd)
		}

		c.addFlag(cmd)
	}
}

func find(c *cobra.Command, path string) *cobra.Command {
	for name := range strings.FieldsSeq(path) {
		at := slices.IndexFunc(c.Commands(), func(x *cobra.Command) bool { return x.Name() == name })
		if at < 0 {
			return nil
		}
		c = c.Commands()[at]
	}
	return c
}

// addFlag gives a command its --dry-run.
func (c *Cli) addFlag(cmd *cobra.Command) {
	run := cmd.RunE
	dry := cmd.Flags().Bool("dry-run", false, "Show what would change in the swarm without changing it")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !*dry {
			return run(cmd, args)
		}

		changes, err := c.Try(cmd, args, run)
		if err != nil {
			return err
		}

		Show(c.Out(), changes, Would)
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

		changes, err := c.Try(cmd, args, run)
		if err != nil {
			return err
		}

		Show(c.Out(), changes, Would)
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

// ofWaiting are the flags of a deploy that say how it is waited for.
var ofWaiting = []string{"detach", "quiet", "timeout", "wait"}

// planCommand is `stack plan`: a deploy that is only tried, with its flags.
func (c *Cli) planCommand(deploy *cobra.Command) *cobra.Command {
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
			changes, err := c.Try(deploy, args, run)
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

			printText := func(w io.Writer) { Show(w, changes, Would) }
			if err := daemon.Print(c, format, body, printText, values...); err != nil {
				return err
			}
			if len(changes) > 0 {
				return cli.StatusError{StatusCode: ExitChanges}
			}

			return nil
		},
		Annotations:           daemon.OnManager(),
		DisableFlagsInUseLine: true,
	}

	deploy.Flags().VisitAll(func(f *pflag.Flag) {
		if !slices.Contains(ofWaiting, f.Name) {
			cmd.Flags().AddFlag(f)
		}
	})
	daemon.FormatFlag(cmd, &format)
	return cmd
}

// Try runs a command against a copy of the swarm's records and returns what it changed there.
func (c *Cli) Try(cmd *cobra.Command, args []string, run func(*cobra.Command, []string) error) ([]Change, error) {
	id, end, err := c.open(cmd.Context())
	if err != nil {
		return nil, err
	}
	defer end()

	if err := c.try(cmd, args, run, id, nil); err != nil {
		return nil, err
	}

	var changes []Change
	_, err = daemon.Read(cmd.Context(), c.Cli, http.MethodGet, path+"/"+id, maxChanges, &changes)
	return changes, err
}

// Rehearse says why a command that makes several changes would be refused, before it makes the first. A daemon that cannot
// try it, such as Docker's, refuses nothing here. Registries are not asked: they refuse nothing, either.
func (c *Cli) Rehearse(cmd *cobra.Command, args []string, run func(*cobra.Command, []string) error) error {
	id, end, err := c.open(cmd.Context())
	if err != nil {
		return nil // what is wrong the command says itself
	}
	defer end()

	c.err = streams.NewOut(io.Discard)
	defer func() { c.err = nil }()

	if err := c.try(cmd, args, run, id, map[string]string{"resolve-image": "never"}); !errdefs.IsNotImplemented(err) {
		return err
	}

	return nil
}

// open has the daemon make a copy, which is there until end is called.
func (c *Cli) open(ctx context.Context) (id string, end func(), err error) {
	var opened struct{ ID string }
	if _, err := daemon.Read(ctx, c.Cli, http.MethodPost, path, daemon.MaxRefusal, &opened); err != nil {
		return "", nil, err
	}

	return opened.ID, func() {
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), endTimeout)
		defer cancel()

		// Best effort: the daemon expires abandoned copies.
		_, _ = daemon.Read(end, c.Cli, http.MethodDelete, path+"/"+opened.ID, daemon.MaxRefusal, &struct{}{})
	}, nil
}

// try runs a command against a copy, with other values of its flags.
func (c *Cli) try(
	cmd *cobra.Command,
	args []string,
	run func(*cobra.Command, []string) error,
	id string,
	flags map[string]string,
) error {
	api, err := daemon.Client(c.Cli.Client(), header, id)
	if err != nil {
		return err
	}
	defer api.Close()

	set := map[string]string{"detach": "true"} // a copy starts no tasks that could be waited for
	maps.Copy(set, flags)
	for name, value := range set {
		f := cmd.Flags().Lookup(name)
		if f == nil {
			continue
		}

		was, changed := f.Value.String(), f.Changed
		if err := f.Value.Set(value); err != nil {
			return err
		}

		f.Changed = true
		defer func() {
			_ = f.Value.Set(was) // it had it
			f.Changed = changed
		}()
	}

	c.api, c.out, c.id = api, streams.NewOut(io.Discard), id
	defer func() {
		c.api, c.out, c.id = nil, nil, ""
		c.rewind()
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

var signs = map[string]string{"create": "+", "update": "~", "remove": "-"}

// Tense is how changes are spoken of.
type Tense struct{ none, one string }

// Changes that would be made, and those that were.
var (
	Would = Tense{"Nothing would change.", "%d to %s"}
	Done  = Tense{"Nothing has changed.", "%d %sd"}
)

// Show prints changes for people.
func Show(w io.Writer, changes []Change, t Tense) {
	counts := map[string]int{}
	for _, c := range changes {
		counts[c.Action]++
		fmt.Fprintf(w, "%s %s %s%s\n", signs[c.Action], c.Kind, c.Name, effect(c))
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
		fmt.Fprintln(w, t.none)
		return
	}

	var parts []string
	for _, a := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf(t.one, counts[a], a))
	}

	fmt.Fprintf(w, "\n%s.\n", strings.Join(parts, ", "))
}

// effect says what becomes of a service's tasks.
func effect(c Change) string {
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

// maxShown is how many characters of a value are printed.
const maxShown = 120

func oneLine(s string) string {
	r := []rune(strings.ReplaceAll(s, "\n", `\n`))
	if len(r) > maxShown {
		return string(r[:maxShown]) + "…"
	}
	return string(r)
}
