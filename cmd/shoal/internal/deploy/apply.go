package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// maxPlans is how often a deploy is planned while other revisions come between its plan and its submission.
const maxPlans = 3

// Apply submits the stack. The swarm takes all of it or nothing.
func (d *Deployment) Apply(ctx context.Context) error {
	submit := func(ctx context.Context) (shoalapi.Submitted, error) {
		if d.repeated != nil {
			return *d.repeated, nil
		}
		return d.submit(ctx, forReal)
	}

	for plans := 1; ; plans++ {
		plannedOn := deployed.Latest(d.state).Number
		err := d.send(ctx, submit)
		if !errdefs.IsConflict(err) || d.opts.Confirms || plans == maxPlans {
			return err
		}
		if d.readSwarm(ctx) != nil || deployed.Latest(d.state).Number == plannedOn {
			return err
		}

		if latest := deployed.Latest(d.state).Number; latest > 0 {
			d.progress.Printf("Revision %d has come between: planning again.", latest)
		} else {
			d.progress.Printf("The stack was removed meanwhile: planning again.")
		}
		if err := runSteps(ctx, d.checkCorrections, d.checkPlan); err != nil {
			return err
		}
	}
}

// RollBack submits an earlier revision, in place of Load, Plan and Apply. The number 0 stands for the last one before
// the latest that was live.
func (d *Deployment) RollBack(ctx context.Context, to int) error {
	if err := d.readSwarm(ctx); err != nil {
		return err
	}

	request := shoalapi.Rollback{To: to, Allow: d.opts.Allow, ListsLosses: d.opts.ListsLosses}
	if err := d.keepCurrentVariables(ctx, &request); err != nil {
		return err
	}
	if err := d.confirmRollback(ctx, &request); err != nil {
		return d.cli.HideInError(err)
	}

	return d.send(ctx, func(ctx context.Context) (shoalapi.Submitted, error) { return d.submitRollback(ctx, request) })
}

// Compare returns the changes that would give the stack's services exactly the specs of a revision.
func (d *Deployment) Compare(ctx context.Context, number int) ([]shoalapi.DryRunChange, error) {
	if err := runSteps(ctx, d.readSwarm, d.readVariables); err != nil {
		return nil, err
	}

	return d.cli.DryRun(ctx, func() error {
		result, err := d.submitRollback(ctx, shoalapi.Rollback{To: number, IsExact: true})
		d.printFindings(result.Findings)
		return err
	})
}

// Resume lets a loaded deployment wait for the revision with the given ID, or else the latest, in place of Plan and
// Apply.
func (d *Deployment) Resume(ctx context.Context, id string) error {
	stack, err := Inspect(ctx, d.cli, d.opts.Stack)
	d.submitted.ID = cmp.Or(id, deployed.Latest(stack).ID)
	d.submitted.Number = findOutcome(stack, d.submitted.ID).Number
	return err
}

// send makes the changes, and prints the answer.
func (d *Deployment) send(ctx context.Context, submit func(context.Context) (shoalapi.Submitted, error)) error {
	send := func(ctx context.Context) (err error) {
		d.sentAt = time.Now()
		d.submitted, err = submit(ctx)
		d.showTarget(d.submitted)
		if !d.hasShownPlan {
			for _, action := range d.submitted.Actions {
				fmt.Fprintln(d.cli.Out(), action)
			}
		}

		d.showHandChanges(d.submitted.ChangesByHand)
		d.printFindings(d.submitted.Findings)
		if d.isDryRun {
			d.printStages(d.cli.Cli.Err(), d.submitted.Stages)
		}
		if d.isDryRun || d.opts.ShowsProgress { // `stack deploy` prints only Docker's lines
			d.showPlanNotes(d.submitted)
		}
		return err
	}

	if d.opts.Finish == nil || d.isDryRun {
		return d.cli.HideInError(send(ctx))
	}
	return d.cli.HideInError(d.opts.Finish(ctx, d.cli, send))
}

func (d *Deployment) submit(ctx context.Context, p purpose) (result shoalapi.Submitted, err error) {
	sub, err := d.newSubmission(p)
	if err != nil {
		return result, err
	}

	var stored []string
	if d.hasLargeFiles() {
		stored, err = storeFiles(ctx, d.cli.Client(), sub)
		if err != nil {
			return result, err
		}
		sub.Secrets, sub.Configs = nil, nil
	}

	sub.Inputs = d.describeInputs()
	sub.OmittedFiles = append(d.stack.ListOmitted(d.state.Source.Files), d.ignoredFiles...)
	sub.AddedFiles = d.opts.Compose.ListAddedOverrides(d.state.Source)
	sub.MissingFiles = d.ignoredInCopies.Missing
	result, err = d.post(ctx, shoalapi.PathStackRevisions, sub)
	if err != nil {
		return result, err
	}
	if !d.cli.InDryRun() {
		d.ignoredInCopies.SaveInClones()
	}

	result.Actions = append(stored, result.Actions...)
	for _, warning := range d.findIdleSettings(sub) {
		finding := shoalapi.PlanFinding{Severity: shoalapi.SeverityWarning, Text: warning}
		result.Findings = append(result.Findings, finding)
	}
	return result, nil
}

// findIdleSettings names the labels and options without effect in a submission's networks, secrets and configs.
func (d *Deployment) findIdleSettings(sub shoalapi.Submission) (warnings []string) {
	for _, n := range sub.Networks {
		warnings = append(warnings, daemon.NetworkWarnings(n.Name, d.stack.Networks[n.Name])...)
	}
	for _, s := range sub.Secrets {
		warnings = append(warnings, cluster.LabelWarnings(s.Labels, cluster.OnSecret, "secret "+s.Name)...)
	}
	for _, c := range sub.Configs {
		warnings = append(warnings, cluster.LabelWarnings(c.Labels, cluster.OnConfig, "config "+c.Name)...)
	}
	return warnings
}

func (d *Deployment) submitRollback(ctx context.Context, request shoalapi.Rollback) (shoalapi.Submitted, error) {
	return d.post(ctx, shoalapi.PathStackRollback, request)
}

func (d *Deployment) post(ctx context.Context, path shoalapi.Pattern, body any) (result shoalapi.Submitted, err error) {
	err = daemon.SendJSON(ctx, d.cli, http.MethodPost, path.For(d.opts.Stack), body, &result)
	if _, isLost := errors.AsType[*url.Error](err); (isLost || client.IsErrConnectionFailed(err)) && !d.cli.InDryRun() {
		return result, fmt.Errorf("%w\nThe swarm has all of it or nothing: see 'shoal stack history %s'", err, d.opts.Stack)
	}
	return result, daemon.WithoutPreamble(err)
}

// Inspect returns a stack's state and history.
func Inspect(ctx context.Context, cli command.Cli, name string) (stack shoalapi.Stack, err error) {
	_, err = daemon.DoJSON(ctx, cli, http.MethodGet, shoalapi.PathStack.For(name), daemon.MaxLongResponse, &stack)
	informAdvice(ctx, name, stack)
	return stack, err
}

// findOutcome returns that of the revision with the ID, or a zero one.
func findOutcome(stack shoalapi.Stack, id string) cluster.Outcome {
	for _, r := range stack.Revisions {
		if r.ID == id {
			return r.Outcome
		}
	}
	return cluster.Outcome{}
}

// fetchBrief is for checkParent.
var fetchBrief = deployed.Brief
