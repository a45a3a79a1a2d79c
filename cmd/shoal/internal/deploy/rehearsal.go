package deploy

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/lib/wait"
)

// renewInterval is how often a rehearsal tells the swarm that its client is still there.
const renewInterval = time.Minute

// Rehearse deploys to a preview with data and without an address, tells how that went, and ends the preview.
func Rehearse(ctx context.Context, cli *dryrun.Cli, opts Options) error {
	forParent := opts
	if opts.Compose.Stdin != nil { // the files are read twice
		var read bytes.Buffer
		opts.Compose.Stdin, forParent.Compose.Stdin = io.TeeReader(opts.Compose.Stdin, &read), &read
	}

	opts.Preview = shoalapi.PreviewRequest{Name: "try-" + strings.ToLower(rand.Text()[:5]), IsRehearsal: true}
	p, err := Load(ctx, cli, opts)
	defer p.dropPreview(ctx)
	if err != nil {
		return err
	}
	if p.isDryRun {
		_, err := PlanAndSubmit(ctx, p)
		return err
	}

	renewCtx, stop := context.WithCancel(ctx)
	var renewing sync.WaitGroup
	defer renewing.Wait()
	defer stop()
	renewing.Go(func() {
		for wait.Sleep(renewCtx, renewInterval) == nil { // the deploy reports a swarm that does not answer
			_ = daemon.SendJSON(renewCtx, cli.Cli, http.MethodPost, shoalapi.PathPreviews, p.opts.Preview, nil)
		}
	})

	if err := runRehearsal(ctx, p, forParent); err != nil {
		return fmt.Errorf("%w\nThe rehearsal has failed. Stack %s is unchanged", err, p.opts.preview().Parent)
	}
	return nil
}

func runRehearsal(ctx context.Context, p Project, forParent Options) error {
	parentLosesData, err := checkParent(ctx, p.session, p.opts.preview().Parent, forParent)
	if err != nil {
		return err
	}

	submitted, err := PlanAndSubmit(ctx, p)
	if err != nil {
		return err
	}
	if err := submitted.Wait(ctx); err != nil {
		return err
	}

	// Services that the user has left out are not expected to mount their copies.
	needsAll := (len(p.opts.Services) == 0 || parentLosesData) && !slices.Contains(p.opts.Allow, shoalapi.AllowData)
	return printRehearsal(ctx, p.session, p.opts.preview(), needsAll)
}

// printRehearsal says how long each step has taken, and fails unless the services have mounted the copied volumes: all
// of them if needsAll, and otherwise at least one.
func printRehearsal(ctx context.Context, s session, p shoalapi.Preview, needsAll bool) error {
	seen, err := deployed.Current(ctx, s.cli, p.ID)
	if err != nil {
		return err
	}

	var lines []string
	unused := slices.Clone(p.Copied)
	for _, service := range seen.Stack.Services {
		name := p.ShortName(service.Name)
		for _, step := range service.Steps.Steps {
			lines = append(lines, name+": "+step.Command+" took "+progress.Seconds(step.Ended.Sub(step.Started)))
		}
		for _, t := range seen.Tasks[service.ID] {
			if t.Status.State == swarm.TaskStateComplete && t.Labels[cluster.LabelSide] == "" {
				lines = append(lines, name+" took "+progress.Seconds(t.Status.Timestamp.Sub(t.CreatedAt)))
			}
		}

		container := seen.Services[service.Name].Spec.TaskTemplate.ContainerSpec
		for _, m := range cmp.Or(container, &swarm.ContainerSpec{}).Mounts {
			unused = slices.DeleteFunc(unused, func(copied string) bool {
				return m.Type == mount.TypeVolume && copied == strings.ReplaceAll(m.Source, "{{.Task.Slot}}", "1")
			})
		}
	}

	switch {
	case len(unused) == len(p.Copied):
		return fmt.Errorf("no service mounts %s, so the release has met none of today's data", text.List(unused))
	case len(unused) > 0 && needsAll:
		return errors.New(progress.Wrap("no service mounts the copy "+text.List(unused)+", so the release was not "+
			"tried on that data: if it needs none of it, add --allow "+shoalapi.AllowData, "  "))
	case len(unused) > 0:
		s.out.Warnf("no service mounts the copy %s", text.List(unused))
	}
	if len(lines) == 0 {
		lines = []string{"it has no migration step"}
	}

	s.out.Printf("The rehearsal has passed on today's data, and all services came up:")
	for _, line := range lines {
		s.out.Printf("  %s", daemon.Printable(line))
	}
	s.out.Printf("The copy is being removed. Stack %s is unchanged.", p.Parent)
	return nil
}

// planLosses returns the destructive changes that a deploy with these options would make. It builds nothing, and runs
// no secret's command.
func planLosses(ctx context.Context, cli *dryrun.Cli, opts Options) (losses []shoalapi.PlanFinding, err error) {
	opts.ListsLosses, opts.IsQuiet = true, true
	_, ok, err := cli.Preflight(ctx, func() error {
		p, err := Load(ctx, cli, opts)
		if err != nil {
			return err
		}
		if _, err := p.upload(ctx); err != nil {
			return err
		}

		planned, err := p.submit(ctx, forOutline, newConsent(p.opts, p.before))
		losses = listLosses(planned.Findings)
		return err
	})
	if err == nil && !ok {
		err = errNoPlan
	}
	return losses, err
}

// checkParent states what the release of a rehearsal would take away from the real stack, for which opts are meant. It
// fails only if that is protected, because a rehearsal may well run where production's .env is absent.
func checkParent(ctx context.Context, s session, name string, opts Options) (losesData bool, err error) {
	parent, err := deployed.Brief(ctx, s.cli, name)
	if err != nil {
		return false, err
	}

	losses, err := planLosses(ctx, s.cli, opts)
	if err != nil {
		err = fmt.Errorf("cannot tell what this release would take away from stack %s: %w", name, err)
		if parent.IsProtected {
			return false, err
		}

		s.out.Warnf("%v", err)
		return false, ctx.Err()
	}

	for _, loss := range losses {
		s.out.PrintWarnings([]string{"in a real deploy, " + loss.Text})
		if loss.Remedy.Allow == shoalapi.AllowData || loss.Remedy.Allow == shoalapi.AllowNewPaths {
			losesData = true
		}
	}
	if kinds := shoalapi.ListAllowValues(losses, shoalapi.SeverityRefusal); parent.IsProtected && len(kinds) > 0 {
		flag := shoalapi.FormatAllowFlags(kinds)
		if kinds[0] == "" { // a service that the files lack causes the refusal
			flag = "--prune"
		}
		return false, fmt.Errorf("stack %s is protected, and would refuse this release.\nIf you mean it, add %s\n%s",
			name, flag, protectionGuide)
	}
	return losesData, nil
}
