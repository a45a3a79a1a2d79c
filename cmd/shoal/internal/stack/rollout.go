package stack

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
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/canary"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

const (
	// maxSilence is how long a wait goes on without an answer. That covers an election, and a daemon's restart.
	maxSilence = 30 * time.Second
	// safeCopies is the number of copies that an image needs to outlast a node.
	safeCopies = 2
)

// rollout waits for a stack whose changes the swarm has, and explains a failure. It only reads: the swarm goes on
// without it.
type rollout struct {
	cli    command.Cli
	stack  string
	before map[string]swarm.Service // the services before the changes, by name
	board  *board                   // nil to show no progress

	watch       *watch
	deadline    *deadline
	trials      map[string]*canary.Trial // by service name
	pending     map[string]pendingService
	steps       map[string]shoalapi.Steps // by service name; only the steps of this rollout
	seenRunning map[string]bool           // by a step's task
	silentSince time.Time                 // zero while the daemon answers
}

// await returns nil once all services have converged or wait for a user to promote canaries, and their images are safe
// from the loss of a node.
func (r *rollout) await(parent context.Context, timeout time.Duration) error {
	ctx, limit := newDeadline(parent, timeout)
	defer limit.stop()

	r.deadline, r.trials = limit, map[string]*canary.Trial{}
	r.watch = newWatch(ctx, r.cli.Client(), r.stack)
	r.steps, r.seenRunning = map[string]shoalapi.Steps{}, map[string]bool{}
	err := poll(ctx, pollInterval, func() (bool, error) { return r.checkServices(ctx) })
	if err == nil {
		err = r.awaitCopies(ctx)
	}
	r.board.close()

	switch {
	case err == nil && r.board == nil:
		r.printAwaitingPromotion(progress.New(r.cli.Err(), r.cli.Err()))
		return nil
	case err == nil, errors.Is(err, errInputsChanged):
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

	return r.explain(ctx, err)
}

// checkServices reports whether all services have converged, and returns an error if one never will.
func (r *rollout) checkServices(ctx context.Context) (done bool, err error) {
	pending, failure := r.watch.look(ctx)
	if pending == nil {
		return false, r.bearSilence(ctx, failure)
	}
	if err := r.readSteps(ctx); err != nil {
		return false, r.bearSilence(ctx, err)
	}
	if err := r.readTrials(ctx); err != nil {
		return false, r.bearSilence(ctx, err)
	}

	r.pending, r.silentSince = pending, time.Time{}
	for _, s := range r.watch.services {
		_, isPending := pending[s.Spec.Name]
		steps := r.steps[s.Spec.Name]
		if steps.Held || failure != nil && lastStep(steps).Failure != "" {
			pending[s.Spec.Name] = pendingService{Service: s}
		}

		// After a failure, the look omits services that are still on their way.
		trial := r.trials[s.Spec.Name]
		converged := !isPending && !steps.Held && !trial.IsOpen() && (failure == nil || !isUpdating(&s))
		r.board.show(ctx, r.watch, s, steps, trial, converged)

		switch {
		case r.waitsForUser(s.Spec.Name, len(r.steps)):
			delete(pending, s.Spec.Name)
		case trial.IsOpen():
			pending[s.Spec.Name] = pendingService{Service: s}
		}
	}

	return len(pending) == 0, failure
}

// bearSilence returns the error of a request only once the daemon has failed to answer for too long.
func (r *rollout) bearSilence(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return err
	}
	if r.silentSince.IsZero() {
		r.silentSince = time.Now()
	}
	if time.Since(r.silentSince) >= maxSilence || errdefs.IsPermissionDenied(err) || errdefs.IsUnauthorized(err) {
		return err
	}

	r.board.showSilence()
	return nil
}

// readSteps updates r.steps for the services that are held, or may be.
func (r *rollout) readSteps(ctx context.Context) error {
	for _, s := range r.watch.services {
		if last, ok := r.steps[s.Spec.Name]; ok && !last.Held {
			continue
		}

		steps, err := fetchSteps(ctx, r.cli, &s)
		if err != nil {
			return err
		}

		steps.Steps = slices.DeleteFunc(steps.Steps, func(step shoalapi.Step) bool {
			r.seenRunning[step.Task] = r.seenRunning[step.Task] || step.Ended.IsZero()
			return step.SpecVersion <= r.before[s.Spec.Name].Version.Index && !r.seenRunning[step.Task]
		})
		r.steps[s.Spec.Name] = steps
	}

	return nil
}

// fetchSteps returns what holds a service. It asks only about one that can have been held.
func fetchSteps(ctx context.Context, cli command.Cli, s *swarm.Service) (steps shoalapi.Steps, err error) {
	hasSteps := len(cluster.HooksOf(&s.Spec.TaskTemplate, cluster.LabelPreStart)) > 0
	mayWait := s.Spec.Labels[labelDependsOn] != "" && s.UpdateStatus != nil
	wasRolledBack := hasUpdateState(s, swarm.UpdateStateRollbackStarted, swarm.UpdateStateRollbackCompleted)
	if !hasSteps && !mayWait && !wasRolledBack {
		return steps, nil
	}

	path := shoalapi.PathServiceSteps.For(s.ID)
	_, err = daemon.DoJSON(ctx, cli, http.MethodGet, path, daemon.MaxLongResponse, &steps)
	if errdefs.IsNotFound(err) || errdefs.IsNotImplemented(err) { // an older daemon holds nothing
		return steps, nil
	}

	steps.Held = steps.Held && s.UpdateStatus != nil // a service without replicas runs its steps when it gets some
	return steps, err
}

// lastStep returns the step that was started last, or a zero one.
func lastStep(steps shoalapi.Steps) (last shoalapi.Step) {
	if n := len(steps.Steps); n > 0 {
		return steps.Steps[n-1]
	}
	return last
}

// awaitCopies waits until each of the swarm's images that the services run is on a second node. Where none can keep it,
// it warns instead.
func (r *rollout) awaitCopies(ctx context.Context) error {
	used := map[string]bool{}
	for _, s := range r.watch.services {
		for id := range cluster.SwarmImageIDs(&s.Spec.TaskTemplate) {
			used[id] = true
		}
	}
	if len(used) == 0 {
		return nil
	}

	var single []string
	var problem, obstacle string // the daemon's words on the first of them, and on the first that is stalled
	err := poll(ctx, pollInterval, func() (bool, error) {
		var images []shoalapi.SwarmImage
		_, err := daemon.DoJSON(ctx, r.cli, http.MethodGet, shoalapi.PathImages, daemon.MaxLongResponse, &images)
		if err != nil {
			return false, r.bearSilence(ctx, err)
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

		r.board.showCopying(cmp.Or(daemon.Printable(problem), text.List(single)))
		return len(single) == 0, nil
	})
	r.board.close()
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

// explain prints why services have not converged, and returns the error that ends the command.
func (r *rollout) explain(ctx context.Context, cause error) error {
	api, stderr := r.cli.Client(), r.cli.Err()
	cause = fmt.Errorf("stack %s did not converge: %w", r.stack, cause)

	// A service is stuck if its tasks never got the new template.
	var stuck []swarm.Service
	others, stepFailed := maps.Clone(r.pending), false
	for _, name := range slices.Sorted(maps.Keys(r.pending)) {
		steps := r.steps[name]
		last := lastStep(steps)
		if !steps.Held && last.Failure == "" {
			continue
		}

		s := r.pending[name].Service
		stuck = append(stuck, s)
		delete(others, name)
		stepFailed = stepFailed || last.Failure != ""
		if last.Task != "" || !updateFailed(&s) { // otherwise its dependency has failed, and is named
			fmt.Fprintln(stderr, progress.Wrap(titleOf(name, r.watch.services)+describeHold(steps), "    "))
		}
		if last.Task != "" {
			printLogTail(ctx, stderr, api, last.Task)
		}
	}

	othersFailed := false
	for name, s := range others {
		failed := r.watch.findFailure(&s.Service, r.watch.tasks[s.ID]) != nil
		othersFailed = othersFailed || failed
		if stepFailed && !failed {
			delete(others, name) // it is on its way
		}
	}
	r.explainTrials(stderr, others)
	explainPending(ctx, stderr, api, others)

	advice := r.advise(ctx, stuck)
	switch {
	case advice == "":
		return cause
	case stepFailed && !othersFailed:
		return errors.New(advice)
	}
	return fmt.Errorf("%w\n%s", cause, advice)
}

// advise returns what the stuck services run, and the ways out. Without a board it does so only if there are any.
func (r *rollout) advise(ctx context.Context, stuck []swarm.Service) (advice string) {
	if len(stuck) == 0 && r.board == nil {
		return ""
	}

	var unstarted, old []string
	var running []swarm.ServiceSpec
	for _, s := range stuck {
		spec := &s.Spec // after a rollback by its failure_action
		if r.steps[s.Spec.Name].Held {
			spec = s.PreviousSpec
		}
		if spec == nil {
			unstarted = append(unstarted, s.Spec.Name)
			continue
		}

		old, running = append(old, s.Spec.Name), append(running, *spec)
	}

	all, _ := listRevisions(ctx, r.cli.Client(), r.stack) // the advice is only less exact without them
	if len(unstarted) > 0 {
		advice += progress.Wrap(subjectWithVerb(unstarted, "has", "have")+" not started.", "") + "\n"
	}
	if len(old) > 0 {
		what := "the earlier version"
		if number, _ := findRevisionOf(ctx, r.cli.Client(), all, running); number > 0 {
			what = fmt.Sprint("revision ", number)
		}
		advice += progress.Wrap(subjectWithVerb(old, "still runs", "still run")+" "+what+".", "") + "\n"
	}

	if findLastLive(all) == 0 || len(old) == 0 && len(unstarted) > 0 {
		return advice + "Deploy again once that is mended."
	}
	return advice + "Deploy again, or: shoal stack rollback " + r.stack
}

func subjectWithVerb(names []string, singular, plural string) string {
	if len(names) == 1 {
		return names[0] + " " + singular
	}
	return text.List(names) + " " + plural
}
