package deploy

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/cmd/shoal/internal/tasklog"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/preview"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/lib/wait"
)

// previewInterval is how often a wait asks about a preview.
const previewInterval = 100 * time.Millisecond

// renewInterval is how often a rehearsal tells the swarm that its client is still there.
const renewInterval = time.Minute

// FetchPreview describes the preview with that stack.
func FetchPreview(ctx context.Context, cli command.Cli, stack string) (p shoalapi.Preview, err error) {
	_, err = daemon.DoJSON(ctx, cli, http.MethodGet, shoalapi.PathPreview.For(stack), daemon.MaxLongResponse, &p)
	return p, err
}

// isAbsent reports whether an error of [FetchPreview] means that the user sees no such preview.
func isAbsent(err error) bool { return errdefs.IsNotFound(err) || errdefs.IsPermissionDenied(err) }

// EndPreview makes the swarm remove a preview, with its volumes.
func EndPreview(ctx context.Context, cli command.Cli, stack string) error {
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

// AwaitPreviewEnd waits until the swarm has removed a preview that is ending.
func AwaitPreviewEnd(ctx context.Context, cli command.Cli, stack string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout,
		fmt.Errorf("preview %s is still being removed after %s: see 'shoal stack ls'", stack, timeout))
	defer cancel()

	if _, err := awaitPreview(ctx, cli, stack, cluster.PreviewEnding); !errdefs.IsNotFound(err) {
		return err
	}
	return nil
}

// openPreview makes or renews the preview that the options ask for. The swarm then begins with its data.
func (d *Deployment) openPreview(ctx context.Context) error {
	if d.opts.Preview.Name == "" {
		return d.recognizePreview(ctx)
	}
	if err := d.checkUpgrade(ctx); err != nil {
		return err
	}

	old, err := FetchPreview(ctx, d.cli, d.opts.Stack)
	d.isNewPreview = errdefs.IsNotFound(err) || !old.KeepsVolumes()
	if old.State == cluster.PreviewEnding && !d.isDryRun {
		if err := AwaitPreviewEnd(ctx, d.cli, old.ID, d.opts.Timeout); err != nil {
			return err
		}
	}

	err = daemon.SendJSON(ctx, d.cli, http.MethodPost, shoalapi.PathPreviews, d.opts.Preview, &d.preview)
	d.opts.Compose.Preview, d.opts.Prune = &d.preview, len(d.opts.Services) == 0
	err = daemon.WithoutPreamble(err)
	if errdefs.IsInvalidArgument(err) || errdefs.IsNotFound(err) || errdefs.IsConflict(err) {
		return errors.New(progress.Wrap(err.Error(), "  "))
	}
	return err
}

// recognizePreview keeps production's values from a preview that is named as a stack, as in the console.
func (d *Deployment) recognizePreview(ctx context.Context) (err error) {
	if !strings.Contains(d.opts.Stack, "--") {
		return nil
	}

	d.preview, err = FetchPreview(ctx, d.cli, d.opts.Stack)
	if isAbsent(err) {
		return nil
	}

	d.opts.Compose.Preview = &d.preview
	if d.opts.FindsProject && len(d.opts.Compose.Files) > 0 { // a change of variables reads no folder
		d.opts.Compose.AddPreviewFile()
	}
	return err
}

// fitPreview rewrites the stack for its preview, and warns of what that lacks.
func (d *Deployment) fitPreview(context.Context) error {
	if d.preview.ID == "" {
		return nil
	}

	for _, spec := range d.stack.Services {
		ofProduction := slices.DeleteFunc(preview.HostsOf(&spec), d.preview.OwnsHost)
		d.preview.ParentHosts = append(d.preview.ParentHosts, ofProduction...)
	}

	d.stack.FitPreview(func(service, change string) { d.note(service, "%s", change) })

	for _, b := range d.stack.Builds() {
		for _, secret := range slices.Sorted(maps.Values(b.Secrets)) {
			if !b.IsIgnored && !slices.Contains(d.preview.Shared, secret) {
				d.progress.Warnf("the build of %s gets an empty secret %s, unless an admin runs "+
					"'shoal stack previews %s --share %[2]s'", b.Service, secret, d.preview.Parent)
			}
		}
	}

	d.describeCopies()
	return nil
}

// withheldFiles returns the paths that no build or mount may take. A branch has its whole checkout anyway.
func (d *Deployment) withheldFiles() []string {
	if d.opts.Commit != nil {
		return nil
	}
	return d.stack.WithheldFiles()
}

// awaitData waits until a preview's data is copied and scrubbed.
func (d *Deployment) awaitData(ctx context.Context) error {
	p := d.preview
	for p.State == cluster.PreviewCopying || p.State == cluster.PreviewScrubbing {
		title := "Scrubbing the copy"
		if p.State == cluster.PreviewCopying {
			title = "Copying " + text.Count(len(p.Copied), "volume") + " of " + p.Parent
		}

		var err error
		step := d.progress.Start(title)
		p, err = awaitPreview(ctx, d.cli, p.ID, p.State)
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
		fmt.Fprint(d.cli.Err(), tasklog.Read(ctx, d.cli.Client(), p.FailedTask))
	}
	if !p.KeepsVolumes() {
		problem := cmp.Or(daemon.Printable(p.Problem), "preview "+p.ID+" has ended")
		return errors.New(progress.Wrap(problem, "  ") + "\nThe copy is deleted, and none of this code has run.")
	}
	return nil
}

// dropPreview ends a preview that this deployment has made, also after an interrupt.
func (d *Deployment) dropPreview(ctx context.Context) {
	if d.preview.ID == "" || !d.isNewPreview || d.isDryRun {
		return
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), daemon.MaxSilence)
	defer cancel()

	if err := EndPreview(ctx, d.cli, d.preview.ID); err != nil && !errdefs.IsNotFound(err) {
		d.progress.Warnf("%s stays until its time ends, or 'shoal stack rm %[1]s': %v", d.preview.ID, err)
	}
}

// Rehearse deploys to a preview with data and without an address, tells how that went, and ends the preview.
func Rehearse(ctx context.Context, cli *dryrun.Cli, opts Options) error {
	forParent := opts
	if opts.Compose.Stdin != nil { // the files are read twice
		var read bytes.Buffer
		opts.Compose.Stdin, forParent.Compose.Stdin = io.TeeReader(opts.Compose.Stdin, &read), &read
	}

	opts.Preview = shoalapi.PreviewRequest{Name: "try-" + strings.ToLower(rand.Text()[:5]), IsRehearsal: true}
	d := New(cli, opts)
	defer d.dropPreview(ctx)

	if err := d.Load(ctx); err != nil {
		return err
	}
	if d.isDryRun {
		return runSteps(ctx, d.Plan, d.Apply)
	}

	ctx, stop := context.WithCancel(ctx)
	var renewing sync.WaitGroup
	defer renewing.Wait()
	defer stop()
	renewing.Go(func() {
		for wait.Sleep(ctx, renewInterval) == nil { // the deploy reports a swarm that does not answer
			_ = daemon.SendJSON(ctx, cli.Cli, http.MethodPost, shoalapi.PathPreviews, d.opts.Preview, nil)
		}
	})

	checkParent := func(ctx context.Context) error { return d.checkParent(ctx, forParent) }
	if err := runSteps(ctx, checkParent, d.Plan, d.Apply, d.Wait, d.printRehearsal); err != nil {
		return fmt.Errorf("%w\nThe rehearsal has failed. Stack %s is unchanged", err, d.preview.Parent)
	}
	return nil
}

// printRehearsal says how long each step has taken, and fails unless the release has met the data.
func (d *Deployment) printRehearsal(ctx context.Context) error {
	survey, err := TakeSurvey(ctx, d.cli, d.preview.ID)
	if err != nil {
		return err
	}

	var lines []string
	unused := slices.Clone(d.preview.Copied)
	for _, s := range survey.Services {
		name := d.preview.ShortName(s.Name)
		for _, step := range s.Steps.Steps {
			lines = append(lines, name+": "+step.Command+" took "+progress.Seconds(step.Ended.Sub(step.Started)))
		}
		for _, t := range survey.tasks[s.ID] {
			if t.Status.State == swarm.TaskStateComplete && !isSideTask(t) {
				lines = append(lines, name+" took "+progress.Seconds(t.Status.Timestamp.Sub(t.CreatedAt)))
			}
		}

		for _, m := range cmp.Or(survey.services[s.Name].Spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts {
			unused = slices.DeleteFunc(unused, func(copied string) bool {
				return m.Type == mount.TypeVolume && copied == strings.ReplaceAll(m.Source, "{{.Task.Slot}}", "1")
			})
		}
	}

	// Services that the user has left out are not expected to mount their copies.
	needsAll := len(d.opts.Services) == 0 || d.parentLosesData
	switch {
	case len(unused) == len(d.preview.Copied):
		return fmt.Errorf("no service mounts %s, so the release has met none of today's data", text.List(unused))
	case len(unused) > 0 && needsAll && !slices.Contains(d.opts.Allow, shoalapi.AllowData):
		return errors.New(progress.Wrap("no service mounts the copy "+text.List(unused)+", so the release was not tried "+
			"on that data: if it needs none of it, add --allow "+shoalapi.AllowData, "  "))
	case len(unused) > 0:
		d.progress.Warnf("no service mounts the copy %s", text.List(unused))
	}
	if len(lines) == 0 {
		lines = []string{"it has no migration step"}
	}

	d.progress.Printf("The rehearsal has passed on today's data, and all services came up:")
	for _, line := range lines {
		d.progress.Printf("  %s", daemon.Printable(line))
	}
	d.progress.Printf("The copy is being removed. Stack %s is unchanged.", d.preview.Parent)
	return nil
}
