// Package dryrun adds `stack plan`, and --dry-run to the commands that change the swarm.
//
// A dry run executes the real command against a temporary copy of the swarm's records in the daemon, so it shows
// exactly what the command would do. The daemon computes the changes (see internal/api/dryrun); this package prints
// them. The table in commands.go says which commands get the flag.
package dryrun

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/streams"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/amend"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/mask"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// ExitChanges is the exit code of a plan that has changes. It is nonzero, as with terraform and diff.
	ExitChanges = 2
	// discardTimeout limits the request that deletes the copy.
	discardTimeout = 5 * time.Second
)

// Cli wraps docker/cli's Cli. During a dry run it directs API calls to the copy and discards standard output.
type Cli struct {
	command.Cli

	// These override the wrapped Cli when they are not nil.
	api *copyClient
	in  *streams.In
	out *streams.Out
	err *streams.Out

	notes        []string                   // see [Note]
	serviceNotes map[string][]string        // see [Cli.NoteOnServices]
	limitations  []shoalapi.Limitation      // see [Cli.NoteLimitations]
	hidesValues  bool                       // see [Cli.HideValuesFromScripts]
	mask         *atomic.Pointer[mask.Mask] // see [Cli.MaskLogs]
}

// NewCli wraps c.
func NewCli(c command.Cli) *Cli { return &Cli{Cli: c, mask: new(atomic.Pointer[mask.Mask])} }

// InDryRun reports whether a dry run is in progress.
func (c *Cli) InDryRun() bool { return c.api != nil }

// Client returns the API client. During a dry run it operates on the copy.
func (c *Cli) Client() client.APIClient {
	if c.api != nil {
		return c.api
	}
	return c.Cli.Client()
}

// In returns the standard input stream.
func (c *Cli) In() *streams.In {
	if c.in != nil {
		return c.in
	}
	return c.Cli.In()
}

// Out returns the standard output stream, which is discarded during a dry run.
func (c *Cli) Out() *streams.Out {
	if c.out != nil {
		return c.out
	}
	return c.withMask(c.Cli.Out())
}

// Err returns the standard error stream, which is discarded during [Cli.Preflight].
func (c *Cli) Err() *streams.Out {
	if c.err != nil {
		return c.err
	}
	return c.withMask(c.Cli.Err())
}

// IsActive reports whether the command that has this Cli, or one that wraps it, runs as a dry run.
func IsActive(c command.Cli) bool {
	_, ok := c.Client().(*copyClient)
	return ok
}

// Note adds a sentence below the plan. Outside of a dry run it does nothing.
func Note(c command.Cli, sentence string) {
	if api, ok := c.Client().(*copyClient); ok {
		api.note(sentence)
	}
}

// NoteOnServices gives the plans that follow sentences for the services that they create or update, by name.
func (c *Cli) NoteOnServices(notes map[string][]string) { c.serviceNotes = notes }

// NoteLimitations gives `stack plan` the limitations of the stack, for its JSON.
func (c *Cli) NoteLimitations(all []shoalapi.Limitation) { c.limitations = all }

// runFunc is the body of a command.
type runFunc = func(*cobra.Command, []string) error

// DryRun calls run against a copy of the swarm's records and returns the changes it made there, worded for people.
func (c *Cli) DryRun(ctx context.Context, run func() error) ([]shoalapi.DryRunChange, error) {
	return c.listChanges(ctx, run, options{})
}

// preview runs a command against a copy, temporarily overriding flags.
func (c *Cli) preview(cmd *cobra.Command, args []string, run runFunc, o options) ([]shoalapi.DryRunChange, error) {
	// A copy starts no tasks to wait for, and there is nothing to confirm.
	for _, name := range []string{"detach", "yes"} {
		f := cmd.Flags().Lookup(name)
		if f == nil {
			continue
		}

		oldValue, changed := f.Value.String(), f.Changed
		if err := f.Value.Set("true"); err != nil {
			return nil, err
		}

		f.Changed = true
		defer func() {
			_ = f.Value.Set(oldValue) // it was valid before
			f.Changed = changed
		}()
	}

	return c.listChanges(cmd.Context(), func() error { return run(cmd, args) }, o)
}

func (c *Cli) listChanges(ctx context.Context, run func() error, o options) ([]shoalapi.DryRunChange, error) {
	id, discard, err := c.createCopy(ctx, o)
	if err != nil {
		return nil, err
	}
	defer discard()

	if err := c.runOnCopy(run, id, o); err != nil {
		return nil, err
	}

	return c.fetchChanges(ctx, id, o)
}

func (c *Cli) fetchChanges(ctx context.Context, id string, o options) (changes []shoalapi.DryRunChange, err error) {
	path := fmt.Sprintf("%s?composekeys=true&readable=%t", shoalapi.PathDryRun.For(id), !o.exact)
	_, err = daemon.GetJSON(ctx, c.Cli, path, &changes)
	for i, change := range changes {
		if c.hidesValues {
			hideValues(change)
		}
		if change.Kind == "service" && change.Action != "remove" {
			changes[i].Notes = append(change.Notes, c.serviceNotes[change.Name]...)
		}
	}
	return changes, err
}

// Parallel jobs with one token take turns at its few dry runs, for so long and with such pauses.
const (
	turnTimeout  = 30 * time.Second
	turnInterval = 500 * time.Millisecond
)

// Preflight silently dry-runs a command and returns its error, so that a command with several steps can fail before
// it changes anything. ok is false if the daemon does not support dry runs, like Docker's; that is no error.
func (c *Cli) Preflight(ctx context.Context, run func() error) (changes []shoalapi.DryRunChange, ok bool, err error) {
	id, discard, err := c.createCopy(ctx, options{})
	if errdefs.IsResourceExhausted(err) {
		return nil, false, err
	}
	if err != nil {
		return nil, false, nil // the real run reports any connection error
	}
	defer discard()

	c.err = streams.NewOut(io.Discard)
	defer func() { c.err = nil }()

	err = c.runOnCopy(run, id, options{})
	if errdefs.IsNotImplemented(err) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, err
	}

	changes, err = c.fetchChanges(ctx, id, options{})
	return changes, err == nil, nil
}

// createCopy makes the daemon copy the swarm's records. It returns the copy's ID and a function that deletes it.
func (c *Cli) createCopy(ctx context.Context, o options) (id string, discard func(), err error) {
	path := shoalapi.PathDryRuns
	if o.onNode {
		path = shoalapi.PathNodeDryRuns
	}

	var opened shoalapi.Created
	for deadline := time.Now().Add(turnTimeout); ; {
		_, err = daemon.DoJSON(ctx, c.Cli, http.MethodPost, path, daemon.MaxShortResponse, &opened)
		if !errdefs.IsResourceExhausted(err) || time.Now().After(deadline) || wait.Sleep(ctx, turnInterval) != nil {
			break
		}
	}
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

// runOnCopy calls run against the copy with the given ID.
func (c *Cli) runOnCopy(run func() error, id string, o options) error {
	api, err := daemon.NewClient(c.Cli.Client(), shoalapi.HeaderDryRun, id)
	if err != nil {
		return err
	}
	defer api.Close()

	outer := *c // a nested dry run must return to the outer copy, not to the real swarm
	defer func() { c.api, c.in, c.out = outer.api, outer.in, outer.out }()

	warning := amend.WarnOfSettings(cliWithClient{c, api}).Client() // as the real client does
	c.api = &copyClient{APIClient: warning, id: id, note: func(s string) { c.notes = append(c.notes, s) }}
	c.out = streams.NewOut(io.Discard)
	if o.confirms {
		c.in = streams.NewIn(io.NopCloser(yesReader{}))
	}

	if err := run(); !errors.Is(err, errPreviewed) {
		return err
	}
	return nil
}

type cliWithClient struct {
	command.Cli
	api client.APIClient
}

func (c cliWithClient) Client() client.APIClient { return c.api }

// yesReader answers every question with yes.
type yesReader struct{}

func (yesReader) Read(p []byte) (int, error) { return copy(p, "y\n"), nil }
