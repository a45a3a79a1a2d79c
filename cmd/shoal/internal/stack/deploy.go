package stack

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	servicecli "github.com/docker/cli/cli/command/service"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
)

// deployment takes one stack from its files to the swarm, or to a dry run's copy.
type deployment struct {
	cli      *dryrun.Cli
	flags    *pflag.FlagSet
	stack    *compose.Stack
	progress *progress.Printer

	isDryRun       bool // nothing may be built or sent
	isBundle       bool // the files come from the console: this host's disk and programs are out of bounds
	changesReading bool // the stack exists, and --reading gives it another

	follower *followChild // nil unless the leader deploys a commit

	notes  map[string][]string // see note
	inputs []func() []string   // each lists files and folders whose change makes --watch deploy again
	binds  bindChoices         // what becomes of the relative binds

	former  func() *compose.Stack
	current map[string]swarm.Service     // the stack's services before the deploy, by name
	ids     []string                     // of the services that the deploy has created or updated
	sent    map[string]swarm.ServiceSpec // the specs of its updates, by name

	cmd     *cobra.Command
	args    []string
	isShort bool // the command is `shoal deploy`, which prints a plan and progress in place of Docker's lines
	started time.Time
	resolve string // the value of --resolve-image
	reading compose.Reading
	logins  map[string]string // by registry

	keepsImage map[string]bool // by service; see skipRolledBackImages

	skipsRegistry bool // the preflight runs, and needs no digests
	isIncomplete  bool // that preflight precedes the builds and copies
	hasShownPlan  bool
	isUnchanged   bool // that plan is empty, and no earlier rollout is left to finish
	revision      int  // the stack's after the deploy
}

// note adds a sentence to the plan, below the service with the given full name, if that is created or updated.
func (d *deployment) note(service, format string, args ...any) {
	d.notes[service] = append(d.notes[service], fmt.Sprintf(format, args...))
}

func runSteps(ctx context.Context, steps ...func(context.Context) error) error {
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// load reads the stack's services, and then its files in the reading that they call for.
func (d *deployment) load(ctx context.Context) error {
	name, opts, err := d.findFiles()
	if err != nil {
		return err
	}

	if err := checkRole(ctx, d.cli, cluster.RoleOperator, name); err != nil {
		return err
	}

	// Errors in the files come first, since they need no swarm.
	var listErr error
	d.current, listErr = listServices(ctx, d.cli.Client(), name)
	if err := d.chooseReading(name, &opts); err != nil {
		return err
	}

	d.stack, err = compose.Load(name, opts, d.cli.Err())
	if err != nil {
		return err
	}

	d.former = sync.OnceValue(d.stack.Former)
	if listErr != nil {
		return d.explainNoManager(ctx, listErr)
	}
	return nil
}

// explainNoManager returns Docker's error if the node is no manager, and otherwise err.
func (d *deployment) explainNoManager(ctx context.Context, err error) error {
	info, infoErr := d.cli.Client().Info(ctx, client.InfoOptions{})
	if infoErr != nil || info.Info.Swarm.ControlAvailable {
		return err
	}

	return errors.New(`this node is not a swarm manager. ` +
		`Use "shoal swarm init" or "shoal swarm join" to connect this node to swarm and try again`)
}

// prepare checks the stack against what is deployed, and then completes it with what only the client can make. It
// changes no service.
func (d *deployment) prepare(ctx context.Context) error {
	return runSteps(ctx,
		d.checkDeployed, d.recordReading, d.planCopies, d.askLeader, d.checkLevel, d.runSecretCommands,
		d.checkBeforeBuilds, d.buildImages, d.sendCopies, d.checkRenames, d.skipRolledBackImages)
}

// checkDeployed refuses changes that would harm the data of the stack's services.
func (d *deployment) checkDeployed(ctx context.Context) error {
	if err := d.checkCorrections(ctx); err != nil {
		return err
	}
	return checkVolumes(d.current, d.stack.Services)
}

// release takes every step of a deploy up to the wait. It applies the stack to a copy of the swarm first, so that a
// refused deploy changes nothing. Docker leaves such a deploy half applied.
func (d *deployment) release(ctx context.Context) error {
	if err := runSteps(ctx, d.load, d.prepare); err != nil {
		return err
	}

	if d.isDryRun {
		warnAboutOldVolumes(ctx, d.cli.Cli, d.stack) // a dry run's copy has no volumes
		d.cli.NoteOnServices(d.notes)
		return d.apply(ctx)
	}

	if err := d.checkPlan(); err != nil {
		return err
	}

	warnAboutOldVolumes(ctx, d.cli.Cli, d.stack)
	if !d.flags.Changed("detach") && !d.isShort && !d.waits() {
		fmt.Fprintln(d.cli.Err(), "Since --detach=false was not specified, tasks will be created in the background.")
		fmt.Fprintln(d.cli.Err(), "In a future release, --detach=false will become the default.")
	}

	return daemon.Finish(ctx, d.cli, d.applyAndRecord)
}

// applyAndRecord applies the stack and saves a revision. If the stack exists but has no revisions, its state before
// the deploy is saved first.
func (d *deployment) applyAndRecord(ctx context.Context) (err error) {
	api, name := d.cli.Client(), d.stack.Name

	// If the stack cannot be read, apply reports the error.
	var r revision
	if all, err := listRevisions(ctx, api, name); len(all) > 0 {
		r.Corrected = all[len(all)-1].Corrected
		r.FollowsFailure, err = latestHasFailed(ctx, d.cli, all, d.current)
		if err != nil {
			return err
		}
	} else if err == nil && len(d.current) > 0 {
		if _, err := saveRevision(ctx, d.cli, name, revision{}); err != nil {
			return err
		}
	}

	if err := d.apply(ctx); err != nil {
		return err
	}

	for _, spec := range d.stack.Services {
		r.Corrected = append(r.Corrected, spec.Name)
	}

	if d.follower != nil {
		r.Commit = &d.follower.commit
	}

	r.Services = d.sent
	r.Files, r.Attachments = d.stack.Files()
	d.revision, err = saveRevision(ctx, d.cli, name, r)
	return err
}

// waits reports whether the deploy ends with Shoal's own wait.
func (d *deployment) waits() bool {
	if d.isShort && isSet(d.flags, "detach") && !d.flags.Changed("wait") {
		return false
	}
	return isSet(d.flags, "wait")
}

// wait waits for the released stack, as the flags ask.
func (d *deployment) wait(ctx context.Context) error {
	switch {
	case d.isDryRun:
		return nil
	case d.waits():
		return d.awaitRollout(ctx)
	case d.isShort:
		d.printOutcome("is being rolled out: shoal stack ps " + d.stack.Name)
		return nil
	case isSet(d.flags, "detach"):
		return nil
	}

	var errs []error
	for _, id := range d.ids {
		if err := servicecli.WaitOnService(ctx, d.cli, id, isSet(d.flags, "quiet")); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", id, err))
		}
		if ctx.Err() != nil {
			break
		}
	}

	return errors.Join(errs...)
}

func (d *deployment) awaitRollout(ctx context.Context) error {
	r := &rollout{cli: d.cli, stack: d.stack.Name, before: d.current}
	if d.isShort {
		r.board = newBoard(ctx, d.cli, d.progress)
	}
	if err := r.await(ctx, timeoutOf(d.flags)); err != nil {
		return err
	}

	printer := d.progress
	if isSet(d.flags, "quiet") { // success must not pass for "live"
		printer = progress.New(d.cli.Err(), d.cli.Err())
	}

	switch {
	case !d.isShort:
	case r.printAwaitingPromotion(printer):
		d.progress.Printf("Revision %d waits for promotion.", d.revision)
	default:
		d.printOutcome("is live after " + progress.Seconds(time.Since(d.started)) + ".")
	}
	return nil
}

func (d *deployment) printOutcome(state string) {
	if d.isUnchanged {
		d.progress.Printf("Nothing has changed since revision %d.", d.revision)
		return
	}
	d.progress.Printf("Revision %d %s", d.revision, state)
}
