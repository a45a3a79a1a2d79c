// Package dryrun adds `stack plan`, and --dry-run to the commands that change the swarm.
//
// A dry run executes the real command against a temporary copy of the swarm's records in the daemon, so it shows
// exactly what the command would do. The daemon computes the changes (see internal/api/dryrun); this package prints
// them.
package dryrun

import (
	"bufio"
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
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const (
	// ExitChanges is the exit code of a plan that has changes. It is nonzero, as with terraform and diff.
	ExitChanges = 2
	// maxChangesSize is the read limit for the list of changes. A new service takes about 2,000 bytes.
	maxChangesSize = 64 << 20
	// discardTimeout limits the request that deletes the copy.
	discardTimeout = 5 * time.Second
)

// mutatingCommands lists the commands that get --dry-run.
var mutatingCommands = []string{
	"service create", "service update", "service scale", "service rollback", "service rm",
	"stack deploy", "stack rm", "stack rollback",
	"network create", "network rm",
	"secret create", "secret rotate", "secret rm",
	"config create", "config rotate", "config rm",
	"node update", "node promote", "node demote", "node rm", "swarm update", "swarm import",
}

// Cli wraps docker/cli's Cli. During a dry run it directs API calls to the copy and discards standard output.
type Cli struct {
	command.Cli

	// These override the wrapped Cli when they are not nil.
	api client.APIClient
	out *streams.Out
	err *streams.Out

	id string // ID of the copy during a dry run
}

// NewCli wraps c.
func NewCli(c command.Cli) *Cli { return &Cli{Cli: c} }

// InDryRun reports whether a dry run is in progress.
func (c *Cli) InDryRun() bool { return c.api != nil }

// Header returns the headers that [daemon.Do] must send. During a dry run they select the copy.
func (c *Cli) Header() http.Header {
	h := http.Header{}
	if c.id != "" {
		h.Set(shoalapi.HeaderDryRun, c.id)
	}
	return h
}

// Client returns the API client. During a dry run it operates on the copy.
func (c *Cli) Client() client.APIClient {
	if c.api != nil {
		return c.api
	}
	return c.Cli.Client()
}

// Out returns the standard output stream, which is discarded during a dry run.
func (c *Cli) Out() *streams.Out {
	if c.out != nil {
		return c.out
	}
	return c.Cli.Out()
}

// Err returns the standard error stream, which is discarded during [Cli.Preflight].
func (c *Cli) Err() *streams.Out {
	if c.err != nil {
		return c.err
	}
	return c.Cli.Err()
}

// AddCommands adds --dry-run, `stack deploy --plan` and `stack plan` under root.
func (c *Cli) AddCommands(root *cobra.Command) {
	for _, name := range mutatingCommands {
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

// DryRun runs a command against a copy of the swarm's records and returns the changes it made there.
func (c *Cli) DryRun(
	cmd *cobra.Command,
	args []string,
	run func(*cobra.Command, []string) error,
) ([]shoalapi.DryRunChange, error) {
	id, discard, err := c.createCopy(cmd.Context())
	if err != nil {
		return nil, err
	}
	defer discard()

	if err := c.runOnCopy(cmd, args, run, id, nil); err != nil {
		return nil, err
	}

	var changes []shoalapi.DryRunChange
	_, err = daemon.DoJSON(cmd.Context(), c.Cli, http.MethodGet, shoalapi.PathDryRun.For(id), maxChangesSize, &changes)
	return changes, err
}

// Preflight silently dry-runs a command and returns its error, so that a command with several steps can fail before
// it changes anything. It returns nil if the daemon does not support dry runs, like Docker's. It skips image
// resolution, which cannot fail a deploy.
func (c *Cli) Preflight(cmd *cobra.Command, args []string, run func(*cobra.Command, []string) error) error {
	id, discard, err := c.createCopy(cmd.Context())
	if err != nil {
		return nil // the real run reports any connection error
	}
	defer discard()

	c.err = streams.NewOut(io.Discard)
	defer func() { c.err = nil }()

	err = c.runOnCopy(cmd, args, run, id, map[string]string{"resolve-image": "never"})
	if !errdefs.IsNotImplemented(err) {
		return err
	}

	return nil
}

// createCopy makes the daemon copy the swarm's records. It returns the copy's ID and a function that deletes it.
func (c *Cli) createCopy(ctx context.Context) (id string, discard func(), err error) {
	var opened shoalapi.Created
	_, err = daemon.DoJSON(ctx, c.Cli, http.MethodPost, shoalapi.PathDryRuns, daemon.MaxShortResponse, &opened)
	if err != nil {
		return "", nil, err
	}

	return opened.ID, func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), discardTimeout)
		defer cancel()

		// Best effort: the daemon expires abandoned copies.
		path := shoalapi.PathDryRun.For(opened.ID)
		_, _ = daemon.DoJSON(ctx, c.Cli, http.MethodDelete, path, daemon.MaxShortResponse, &struct{}{})
	}, nil
}

// runOnCopy runs a command against the copy with the given ID, temporarily overriding flags.
func (c *Cli) runOnCopy(
	cmd *cobra.Command,
	args []string,
	run func(*cobra.Command, []string) error,
	id string,
	flags map[string]string,
) error {
	api, err := daemon.NewClient(c.Cli.Client(), shoalapi.HeaderDryRun, id)
	if err != nil {
		return err
	}
	defer api.Close()

	overrides := map[string]string{"detach": "true"} // a copy starts no tasks to wait for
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
			_ = f.Value.Set(oldValue) // it was valid before
			f.Changed = changed
		}()
	}

	outer := *c // a nested dry run must return to the outer copy, not to the real swarm
	c.api, c.out, c.id = api, streams.NewOut(io.Discard), id
	defer func() {
		c.api, c.out, c.id = outer.api, outer.out, outer.id
	}()
	return run(cmd, args)
}

var actionSigns = map[string]string{"create": "+", "update": "~", "remove": "-", "move": ">"}

// Tense selects the wording of the summary line of [PrintChanges].
type Tense struct{ noChanges, countFormat string }

// The wordings for future changes ("2 to create") and for past ones ("2 created").
var (
	planned = Tense{"Nothing would change.", "%d to %s"}
	Applied = Tense{"Nothing has changed.", "%d %sd"}
)

// PrintChanges prints changes in human-readable form, followed by a summary line.
func PrintChanges(w io.Writer, changes []shoalapi.DryRunChange, t Tense) {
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

// describeTaskChanges returns a suffix such as " (2 tasks replaced)", or "".
func describeTaskChanges(c shoalapi.DryRunChange) string {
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

// maxValueWidth is the number of characters after which a printed value is truncated.
const maxValueWidth = 120

func oneLine(s string) string {
	r := []rune(strings.ReplaceAll(s, "\n", `\n`))
	if len(r) > maxValueWidth {
		return string(r[:maxValueWidth]) + "…"
	}
	return string(r)
}
