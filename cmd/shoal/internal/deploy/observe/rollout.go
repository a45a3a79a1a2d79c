// Package observe shows what the swarm says of a stack: [Await] follows a submitted revision, and [ReadStatus] reads a
// stack at one moment. Both give the same advice for a failure. The package changes nothing in the swarm.
package observe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/monitor/status"
)

const (
	// copiesInterval is how often the wait for an image's second copy asks.
	copiesInterval = 250 * time.Millisecond
	// preparationTime is how long the swarm lets the pull of an image take.
	preparationTime = time.Hour
	// safeCopies is the number of copies that an image needs to outlast a node.
	safeCopies = 2
)

// ErrInputsChanged is the cause with which a caller ends the wait for a deploy that is already out of date. Such a wait
// explains nothing.
var ErrInputsChanged = errors.New("the files have changed")

// ErrOvertaken is the error of a wait whose revision was superseded or removed before it went live.
var ErrOvertaken = errors.New("did not go live")

// Wait says which revision to wait for, and for how long.
type Wait struct {
	Submitted shoalapi.Submitted
	// Before is the stack before the submission, and SentAt the time at which that began, by the client's clock.
	Before deployed.Stack
	SentAt time.Time

	// Timeout limits the wait. With OutlastsUpdates it begins anew as long as a service is being updated. Unless
	// IsTimeoutGiven, the time that tasks have to become ready is added.
	Timeout                         time.Duration
	OutlastsUpdates, IsTimeoutGiven bool
	// ShowsProgress prints a row for each service.
	ShowsProgress bool
}

// Await returns once a revision is live, or waits for a user to promote its canaries. It explains any failure.
func Await(ctx context.Context, cli *dryrun.Cli, printer *progress.Printer, w Wait) (Snapshot, error) {
	r := &rollout{
		Snapshot:        Snapshot{stack: w.Before.Name, submitted: w.Submitted, before: w.Before.Services},
		cli:             cli,
		sentAt:          w.SentAt,
		outlastsUpdates: w.OutlastsUpdates,
		isTimeoutGiven:  w.IsTimeoutGiven,
		outages:         newOutageLog(printer),
	}
	r.earlierCheckpoint = findNewestCheckpoint(w.Before.State)
	r.listRefused = func(advised recovery, s shoalapi.Stack) []shoalapi.PlanFinding {
		return advised.listRefused(ctx, cli, s)
	}
	if w.ShowsProgress {
		r.table = newProgressTable(ctx, cli, printer)
	}

	err := r.await(ctx, w.Timeout)
	return r.Snapshot, cli.HideInError(err)
}

// Snapshot is a submitted revision at one moment. The verdicts and the advice need nothing else.
type Snapshot struct {
	stack             string
	submitted         shoalapi.Submitted
	began             time.Time                // of the submission, by the daemon's clock
	before            map[string]swarm.Service // the services before it, by name
	earlierCheckpoint time.Time                // that of the newest checkpoint before it

	// listRefused, if set, is [recovery.listRefused].
	listRefused func(recovery, shoalapi.Stack) []shoalapi.PlanFinding

	outcome     cluster.Outcome
	services    []serviceView // by name
	stages      []shoalapi.Stage
	checkpoints []shoalapi.StackCheckpoint
	unmigrated  []string
	isProtected bool
	lastLive    int // the number of the last live revision before the latest
}

// rollout is the loop that waits for a revision, with what it remembers between refreshes.
type rollout struct {
	Snapshot // of the last refresh

	cli             command.Cli
	watch           *deployed.Watch
	table           *progressTable // nil to show no progress
	deadline        *deadline
	now             func() time.Time // by the daemon's clock
	sentAt          time.Time        // by the client's
	outlastsUpdates bool
	isTimeoutGiven  bool

	outages            outageLog
	seenRunning        map[string]bool      // by a step's task
	wantedAt           map[string]time.Time // by task: when it was last seen as meant to run
	silentSince        time.Time            // zero while the daemon answers
	hasShownCheckpoint bool
	hasSeenLive        bool
}

// await returns nil once the revision is live or waits for a user to promote canaries, and its images are safe
// from the loss of a node.
func (r *rollout) await(parent context.Context, timeout time.Duration) error {
	ctx, limit := newDeadline(parent, timeout)
	defer limit.stop()

	r.deadline, r.seenRunning, r.wantedAt = limit, map[string]bool{}, map[string]time.Time{}
	r.now = daemon.ReadClock(ctx, r.cli.Client())
	r.began = r.now().Add(-time.Since(r.sentAt)) // a quick rollback has started its tasks before this wait
	r.watch = deployed.NewWatch(r.cli, r.stack)
	err := r.follow(ctx)
	if err == nil {
		err = r.awaitCopies(ctx)
	}
	r.table.close()
	if r.outcome.State == cluster.RevisionLive || r.outcome.State == cluster.RevisionFailed {
		r.warnOfOutages()
	}

	switch {
	case err == nil && r.table == nil:
		r.PrintAwaitingPromotion(progress.New(r.cli.Err(), r.cli.Err()))
		return nil
	case err == nil, errors.Is(err, ErrInputsChanged), errors.Is(err, ErrOvertaken):
		return err
	case errors.Is(parent.Err(), context.Canceled):
		fmt.Fprintln(r.cli.Err(), "Interrupted: the swarm has all changes, and goes on rolling them out.")
		return err
	case !r.silentSince.IsZero():
		return fmt.Errorf("lost sight of stack %[1]s: %[2]w\n"+
			"The swarm has all changes, and goes on rolling them out.\n"+
			"To follow it, deploy again, or: shoal stack ps %[1]s", r.stack, err)
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), reportTimeout)
	defer cancel()

	if r.services == nil { // the timeout came before the first answer
		_ = r.refresh(ctx) // the caller gets the timeout's error in any case
	}
	return r.explain(ctx, err)
}

// follow returns once the wait for the revision is over.
func (r *rollout) follow(ctx context.Context) error {
	defer r.watch.Reset()

	for {
		done, err := r.check(ctx)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case done, err != nil:
			return err
		}
		daemon.DropReadAhead(ctx)
	}
}

// CheckServes returns an error if the revision is live, but does not serve. A paused task counts only in the services
// for which mindsPause, which gets their names in the files, reports true.
func (r Snapshot) CheckServes(mindsPause func(service string) bool) error {
	return cmp.Or(r.checkMigrated(), r.checkStillUp(), r.checkUnpaused(mindsPause))
}

// checkMigrated returns an error if the revision runs on data that lacks its migrations. A rollback does not run them.
func (r Snapshot) checkMigrated() error {
	if r.outcome.State != cluster.RevisionLive || len(r.unmigrated) == 0 {
		return nil
	}
	return fmt.Errorf("revision %d runs, but the data of %s is older than its code:\n"+
		"deploy the whole stack, which runs the migrations", r.outcome.Number, text.List(r.unmigrated))
}

// checkStillUp returns an error if a changed service has gone down since the swarm found it up. A node counts as down
// only seconds after its loss, so that can be meanwhile. The revision is not at fault, and no rollback is advised.
func (r Snapshot) checkStillUp() error {
	var down []string
	for _, s := range r.services {
		isChanged := s.api.Version.Index != r.before[s.Name].Version.Index
		if isChanged && s.IsDown && !s.is(status.Up) { // a service that is only unreachable gets a warning
			down = append(down, s.Name)
		}
	}

	if r.outcome.State != cluster.RevisionLive || len(down) == 0 {
		return nil
	}
	return fmt.Errorf("revision %d was rolled out and stays, but %s down now\nSee: shoal status %s",
		r.outcome.Number, subjectWithVerb(down, "is", "are"), r.stack)
}

// checkUnpaused returns an error if a user has paused a task, which then answers no request.
func (r Snapshot) checkUnpaused(mindsPause func(service string) bool) error {
	isPause := func(f cluster.Finding) bool { return f.Kind == cluster.FindingPaused && !f.IsOutdated }

	var paused []string
	for _, s := range r.services {
		if mindsPause(strings.TrimPrefix(s.Name, r.stack+"_")) && slices.ContainsFunc(s.Findings, isPause) {
			paused = append(paused, s.Name)
		}
	}

	if r.outcome.State != cluster.RevisionLive || len(paused) == 0 {
		return nil
	}
	return fmt.Errorf("revision %d was rolled out and stays, but %s a paused task\nSee: shoal status %s",
		r.outcome.Number, subjectWithVerb(paused, "has", "have"), r.stack)
}

// check reports whether the wait is over, and returns an error if the revision will not go live.
func (r *rollout) check(ctx context.Context) (done bool, err error) {
	asked, askedByDaemon := time.Now(), r.now()
	refreshCtx, cancel := context.WithDeadline(ctx, cmp.Or(r.silentSince, asked).Add(daemon.MaxSilence+time.Second))
	defer cancel()

	if err := r.refresh(refreshCtx); err != nil {
		if ctx.Err() == nil {
			r.silentSince = cmp.Or(r.silentSince, asked)
		}
		return false, r.tolerateSilence(ctx, err)
	}

	r.silentSince = time.Time{}
	r.noteWantedTasks(askedByDaemon)
	switch o := r.outcome; {
	case o.ID == "":
		return false, fmt.Errorf("revision %d %w: stack %s was removed", r.submitted.Number, ErrOvertaken, r.stack)
	case o.State == cluster.RevisionSuperseded && (!o.WasLive || o.Reason != ""): // its tasks may only have started
		return false, fmt.Errorf("revision %d %w: %s\nSee: shoal stack history %s",
			o.Number, ErrOvertaken, daemon.Printable(o.Reason), r.stack)
	case o.State == cluster.RevisionSuperseded: // the services are another revision's by now
		r.services = nil
		return true, nil
	}

	r.showProgress(ctx)
	switch {
	case r.outcome.State == cluster.RevisionFailed:
		return false, errors.New(daemon.PrintableLines(r.outcome.Reason))
	case r.outcome.State == cluster.RevisionLive:
		// The counts of tasks are read after the verdicts. If a service has just gone down, the next verdict says so.
		isDone := r.hasSeenLive || !slices.ContainsFunc(r.services, serviceView.hasJustLostTasks)
		r.hasSeenLive = true
		r.watch.Reset()
		return isDone, nil
	}
	return r.waitsForUser(), nil
}

// showProgress updates the table, and extends the deadline for canaries and for running updates.
func (r *rollout) showProgress(ctx context.Context) {
	r.showCheckpoint()
	r.grantTimeForData()
	for _, s := range r.services {
		if r.outcome.Reason == "" || s.is(status.Updating) { // what comes up after a failure may be the earlier revision
			r.table.show(ctx, titleOf(s.Name, r.services), s, r.now())
		}

		r.outages.note(s, r.now())
		r.announceOutage(s)
		if s.canaries.IsOpen() && s.Canary.PromoteAfter > 0 {
			r.deadline.grant(s.ID, s.Canary.PromoteAfter+verdictDelay)
		}
		if !r.isTimeoutGiven {
			r.grantReadyTime(s)
		}
		if r.outlastsUpdates && s.is(status.Updating) {
			r.deadline.restart()
		}
	}
}

// grantReadyTime extends the wait, so that it does not end before the swarm has judged the service.
func (r *rollout) grantReadyTime(s serviceView) {
	if s.isPulling {
		r.deadline.grant("preparation", preparationTime)
	}
	if !cluster.IsComposeMode(s.api.Spec.Labels) || s.isUp() || s.WaitsFor != "" {
		return
	}

	// Each replica has the whole time, and so has a rollback. Restarts get no more, or the wait might never end.
	phase := fmt.Sprintf("%s version %d with %d running", s.ID, s.api.Version.Index, countRunningTasks(s.tasks))
	r.deadline.grant(phase, cluster.ReadyTimeout(s.api.Spec.Labels))
}

// tolerateSilence returns the error of a request only once the daemon has failed to answer for too long.
func (r *rollout) tolerateSilence(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return err
	}
	if r.silentSince.IsZero() {
		r.silentSince = time.Now()
	}
	if time.Since(r.silentSince) >= daemon.MaxSilence || errdefs.IsPermissionDenied(err) || errdefs.IsUnauthorized(err) {
		return err
	}

	if !errdefs.IsNotFound(err) { // a service was pruned between two requests
		r.table.showSilence()
	}
	return nil
}

// lastHook returns the pre_start hook that was started last, or a zero one.
func lastHook(steps shoalapi.Steps) (last shoalapi.Step) {
	if n := len(steps.Steps); n > 0 {
		return steps.Steps[n-1]
	}
	return last
}

// awaitCopies waits until each of the swarm's images that the services run is on a second node. Where none can keep it,
// it warns instead.
func (r *rollout) awaitCopies(ctx context.Context) error {
	used := map[string]bool{}
	for _, s := range r.services {
		for id := range cluster.SwarmImageIDs(&s.api.Spec.TaskTemplate) {
			used[id] = true
		}
	}
	if len(used) == 0 {
		return nil
	}

	var single []string
	var problem, obstacle string // the daemon's words on the first of them, and on the first that is stalled
	err := daemon.Poll(ctx, copiesInterval, func() (bool, error) {
		var images []shoalapi.SwarmImage
		_, err := daemon.GetJSON(ctx, r.cli, shoalapi.PathImages, &images)
		if err != nil {
			return false, r.tolerateSilence(ctx, err)
		}

		single, problem, obstacle, r.silentSince = nil, "", "", time.Time{}
		for _, image := range images {
			switch {
			case !used[image.ID] || image.Copies >= safeCopies:
			case image.Stalled:
				obstacle = cmp.Or(obstacle, image.Problem)
			default:
				repository, _, _ := strings.Cut(image.Reference, "@")
				single = append(single, repository)
				problem = cmp.Or(problem, image.Problem)
			}
		}

		r.table.showCopying(cmp.Or(daemon.Printable(problem), text.List(single)))
		return len(single) == 0, nil
	})
	r.table.close()
	if err == nil && obstacle != "" {
		warning := "WARNING: no second node can keep a copy. " + daemon.Printable(obstacle)
		fmt.Fprintln(r.cli.Err(), progress.Wrap(warning, "  "))
	}

	if err != nil && ctx.Err() != nil && len(single) > 0 {
		if problem != "" {
			fmt.Fprintln(r.cli.Err(), progress.Wrap(daemon.Printable(problem), "  "))
		}
		return fmt.Errorf("its services run, but no second node has %s: %w", text.List(single), err)
	}
	return err
}
