package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/cmd/shoal/internal/tasklog"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/preview"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// previewInterval is how often a wait asks about a preview.
const previewInterval = 100 * time.Millisecond

// FetchPreview describes the preview with that stack.
func FetchPreview(ctx context.Context, cli command.Cli, stack string) (p shoalapi.Preview, err error) {
	_, err = daemon.GetJSON(ctx, cli, shoalapi.PathPreview.For(stack), &p)
	return p, err
}

// isAbsent reports whether an error of [FetchPreview] means that the user sees no such preview.
func isAbsent(err error) bool { return errdefs.IsNotFound(err) || errdefs.IsPermissionDenied(err) }

// endPreview makes the swarm remove a preview, with its volumes.
func endPreview(ctx context.Context, cli command.Cli, stack string) error {
	return daemon.SendJSON(ctx, cli, http.MethodDelete, shoalapi.PathPreview.For(stack), nil, nil)
}

// awaitPreview waits until a preview is in none of the states. One that is gone is a NotFound error.
func awaitPreview(ctx context.Context, cli command.Cli, stack string, states ...cluster.PreviewState) (
	p shoalapi.Preview,
	err error,
) {
	answered := time.Now()
	err = daemon.Poll(ctx, previewInterval, func() (_ bool, err error) {
		p, err = FetchPreview(ctx, cli, stack)
		switch {
		case err == nil:
			answered = time.Now()
			return !slices.Contains(states, p.State), nil
		case isAbsent(err), errdefs.IsUnauthorized(err), time.Since(answered) > daemon.MaxSilence:
			return false, err
		}
		return false, nil
	})
	return p, err
}

// awaitPreviewEnd waits until the swarm has removed a preview that is ending.
func awaitPreviewEnd(ctx context.Context, cli command.Cli, stack string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout,
		fmt.Errorf("preview %s is still being removed after %s: see 'shoal stack ls'", stack, timeout))
	defer cancel()

	if _, err := awaitPreview(ctx, cli, stack, cluster.PreviewEnding); !errdefs.IsNotFound(err) {
		return err
	}
	return nil
}

// openPreview makes or renews the preview that the options ask for, and returns the options with it. The swarm then
// begins with its data.
func openPreview(ctx context.Context, s session, opts Options) (_ Options, isNew bool, err error) {
	if opts.Preview.Name == "" {
		opts, err = recognizePreview(ctx, s.cli, opts)
		return opts, false, err
	}
	if err := checkUpgrade(ctx, opts); err != nil {
		return opts, false, err
	}
	opts.CheckUpgrade = nil // it may ask the user

	old, err := FetchPreview(ctx, s.cli, opts.Stack)
	isNew = errdefs.IsNotFound(err) || !old.KeepsVolumes()
	if old.State == cluster.PreviewEnding && !s.isDryRun {
		if err := awaitPreviewEnd(ctx, s.cli, old.ID, opts.Timeout); err != nil {
			return opts, false, err
		}
	}

	opts.Compose.Preview, opts.Prune = &shoalapi.Preview{}, len(opts.Services) == 0
	err = daemon.SendJSON(ctx, s.cli, http.MethodPost, shoalapi.PathPreviews, opts.Preview, opts.Compose.Preview)
	err = daemon.WithoutPreamble(err)
	if errdefs.IsInvalidArgument(err) || errdefs.IsNotFound(err) || errdefs.IsConflict(err) {
		err = errors.New(progress.Wrap(err.Error(), "  "))
	}
	return opts, isNew, err
}

// recognizePreview keeps production's values from a preview that is named as a stack, as in the console.
func recognizePreview(ctx context.Context, cli command.Cli, opts Options) (Options, error) {
	if !strings.Contains(opts.Stack, "--") {
		return opts, nil
	}

	found, err := FetchPreview(ctx, cli, opts.Stack)
	if isAbsent(err) {
		return opts, nil
	}

	opts.Compose.Preview = &found
	if opts.FindsProject && len(opts.Compose.Files) > 0 { // a change of variables reads no folder
		opts.Compose.AddPreviewFile()
	}
	return opts, err
}

// fitPreview rewrites the stack for its preview, if p is set, and warns of what that lacks.
func fitPreview(out *output.Printer, stack *compose.Stack, p *shoalapi.Preview) notes {
	changes := notes{}
	if p == nil {
		return changes
	}

	for _, spec := range stack.Services {
		ofProduction := slices.DeleteFunc(preview.HostsOf(&spec), p.OwnsHost)
		p.ParentHosts = append(p.ParentHosts, ofProduction...)
	}

	stack.FitPreview(func(service, change string) { changes.add(service, "%s", change) })

	for _, b := range stack.Builds() {
		for _, secret := range slices.Sorted(maps.Values(b.Secrets)) {
			if !b.IsIgnored && !slices.Contains(p.Shared, secret) {
				out.Warnf("the build of %s gets an empty secret %s, unless an admin runs "+
					"'shoal stack previews %s --share %[2]s'", b.Service, secret, p.Parent)
			}
		}
	}

	describeCopies(out, *p)
	return changes
}

// describePreviewSignIn says how visitors get into a preview. It leaves out the password for a Git branch, whose
// output the swarm keeps.
func describePreviewSignIn(out *output.Printer, opts Options) {
	p := opts.preview()

	var login string
	switch {
	case p.Login == cluster.NoPreviewLogin:
		return
	case p.Login == cluster.PreviewSignIn:
		login = "the team's sign-in"
	case p.Login == cluster.PreviewAccounts:
		login = "an account of the stack's previews"
	case opts.Commit != nil:
		login = "the password in 'shoal stack previews " + p.ID + "'"
	default:
		login = "user " + cluster.PreviewUser + ", password " + p.Password
	}

	if len(p.Public) > 0 {
		login += "; none for " + text.List(p.Public)
	}
	out.Printf("Login: %s", login)
}

// withheldFiles returns the paths that no build or mount may take. A branch has its whole checkout anyway.
func withheldFiles(opts Options, stack *compose.Stack) []string {
	if opts.Commit != nil {
		return nil
	}
	return stack.WithheldFiles()
}

// awaitData waits until a preview's data is copied and scrubbed.
func awaitData(ctx context.Context, s session, p shoalapi.Preview) error {
	for p.State == cluster.PreviewCopying || p.State == cluster.PreviewScrubbing {
		title := "Scrubbing the copy"
		if p.State == cluster.PreviewCopying {
			title = "Copying " + text.Count(len(p.Copied), "volume") + " of " + p.Parent
		}

		var err error
		step := s.out.Start(title)
		p, err = awaitPreview(ctx, s.cli, p.ID, p.State)
		if err == nil && p.KeepsVolumes() {
			step.Done()
			continue
		}

		step.Fail()
		if err != nil {
			return err
		}
	}

	if p.FailedTask != "" {
		fmt.Fprint(s.cli.Err(), tasklog.Read(ctx, s.cli.Client(), p.FailedTask))
	}
	if !p.KeepsVolumes() {
		problem := cmp.Or(daemon.Printable(p.Problem), "preview "+p.ID+" has ended")
		return errors.New(progress.Wrap(problem, "  ") + "\nThe copy is deleted, and none of this code has run.")
	}
	return nil
}

// dropPreview ends a preview that [Load] has made, also after an interrupt.
func (p Project) dropPreview(ctx context.Context) {
	if p.opts.preview().ID == "" || !p.isNewPreview || p.isDryRun {
		return
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), daemon.MaxSilence)
	defer cancel()

	if err := endPreview(ctx, p.cli, p.opts.preview().ID); err != nil && !errdefs.IsNotFound(err) {
		p.out.Warnf("%s stays until its time ends, or 'shoal stack rm %[1]s': %v", p.opts.preview().ID, err)
	}
}
