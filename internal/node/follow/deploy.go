package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/child"
	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// deployTimeout bounds a child from its fetch to the end of the rollout.
	deployTimeout = time.Hour
	// maxStarts keeps a commit whose deploy takes its leader down from doing so with every manager.
	maxStarts = 3
	// retryPause lets the swarm notice a node that has died, which is then no builder.
	retryPause = 20 * time.Second
	// maxErrorBytes limits a failure's error, and its details, in the record.
	maxErrorBytes = 1500
)

var errNoResult = errors.New("shoal on the manager has ended without a result")

// deploy is one start at a commit.
type deploy struct {
	follower *Follower
	record   *cluster.Follow
	commit   cluster.Commit
	stop     context.CancelFunc
	// output has all that the child prints, and details its standard error.
	output, details *output
	// isApplied is written under the follower's lock, which others need to read it.
	isApplied bool

	starts    int   // of the commit, with this one
	hasDigest bool  // [cluster.FollowStatus.Changed] is about this commit's stack
	isSettled bool  // the record has all that there is to say
	result    error // the child's; errNoResult until it reports one

	revision, warnings string // see [cluster.FollowResult]

	attempt      cluster.FollowAttempt // without its result, which is the status's
	isFetched    bool
	sharesResult bool     // of an earlier commit with the same digest
	allowed      []string // by `stack sync --allow`
}

// cancel ends the child of d, which may be nil, and records nothing.
func (d *deploy) cancel() {
	if d != nil {
		d.stop()
	}
}

// isPaused reports whether a commit has to wait for a user. A stop does not hold up a commit that has begun.
func isPaused(snap *store.Snapshot, record *cluster.Follow, commit string) bool {
	tried := record.Status.Tried
	hasBegun := commit == tried.Commit.ID && !tried.State.Ended()
	return record.IsPaused || !hasBegun && rollout.DescribeGitPause(snap, record) != ""
}

// startDeploys starts the stacks that have waited longest. A new commit ends the wait for the last one's rollout.
func (f *Follower) startDeploys(ctx context.Context, snap *store.Snapshot, active []*cluster.Follow) {
	children, deploys := 0, 0
	for _, s := range f.stacks {
		if s.deploy == nil {
			continue
		}

		children++
		if !s.deploy.isApplied {
			deploys++
		} else if s.head != "" && s.head != s.deploy.commit.ID {
			s.deploy.cancel()
		}
	}

	waiting := slices.DeleteFunc(slices.Clone(active), func(record *cluster.Follow) bool {
		s, tried := f.stacks[record.ID], record.Status.Tried
		if s.head == "" || s.deploy != nil || isPaused(snap, record, s.head) {
			return true
		}

		isFinal := tried.State.Ended() && !hasGainedVariables(snap, record)
		awaitsCanaries := tried.State == cluster.FollowInCanaryPhase && hasTrial(snap, record.ID)
		return s.head == tried.Commit.ID && (isFinal || awaitsCanaries)
	})
	slices.SortStableFunc(waiting, func(a, b *cluster.Follow) int {
		return cmp.Or(order.TrueFirst(a.PreviewOf == "", b.PreviewOf == ""),
			f.stacks[a.ID].movedAt.Compare(f.stacks[b.ID].movedAt))
	})

	room := min(maxDeploys-deploys, maxChildren-children)
	for i, record := range waiting[:min(len(waiting), room)] {
		if record.PreviewOf != "" && i == room-1 { // the last place is for production
			break
		}

		s := f.stacks[record.ID]
		ctx, stop := context.WithCancel(ctx)
		d := &deploy{
			follower: f,
			record:   record,
			commit:   cluster.Commit{ID: s.head},
			stop:     stop,
			output:   newOutput(maxLog),
			details:  newOutput(maxOutput),
			result:   errNoResult,
		}

		d.attempt = cluster.FollowAttempt{ID: d.output.run, StartedAt: f.cfg.Store.Now(), NodeID: f.cfg.NodeID}
		d.attempt.Variables = versionOf(snap.VariablesForDeploy(record.ID))

		s.deploy, s.output = d, d.output
		f.children.Go(func() {
			defer f.endDeploy(s)

			f.cfg.Logs.begin(d.output)
			d.run(ctx, remoteOf(snap, record))
			f.cfg.Logs.end(record.ID, d.output)
			d.output.shrink()
		})
	}
}

// hasTrial reports whether canaries of the stack await their promotion.
func hasTrial(snap *store.Snapshot, stack string) bool {
	for s := range store.List[*cluster.Service](snap) {
		if s.InCanaryPhase() && s.Spec.Labels[cluster.LabelStack] == stack {
			return true
		}
	}
	return false
}

func (f *Follower) endDeploy(s *stack) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if s.head == s.deploy.commit.ID {
		s.head = "" // if it has no result, the next look finds it again
	}

	s.deploy.cancel()
	s.deploy = nil
	wait.Wake(f.wake)
}

func (d *deploy) run(ctx context.Context, remote shoalapi.GitRemote) {
	d.write(ctx, d.countStart)
	if ctx.Err() != nil || d.isSettled {
		return
	}

	spec := d.record.Spec
	job := &shoalapi.GitDeploy{
		Stack:    d.record.ID,
		Commit:   d.commit.ID,
		Files:    spec.Files,
		EnvFiles: spec.EnvFiles,
		Profiles: spec.Profiles,
		Build:    spec.Build,
		Allow:    slices.Concat(spec.Allow, d.allowed),

		RequireVariables: spec.RequireVariables,
	}
	if name, ok := strings.CutPrefix(job.Stack, cluster.PreviewStack(d.record.PreviewOf, "")); ok {
		parent, isFollowed := store.Get[*cluster.Follow](d.follower.cfg.Store.Snapshot(), d.record.PreviewOf)
		withData := isFollowed && parent.Spec.WithData
		job.Preview = &shoalapi.PreviewRequest{Parent: d.record.PreviewOf, Name: name, WithData: withData}
	}

	childCtx, cancel := context.WithTimeoutCause(ctx, deployTimeout,
		fmt.Errorf("the deploy has taken more than %.0f minutes", deployTimeout.Minutes()))
	defer cancel()

	err := d.follower.cfg.RunChild(childCtx, child.Call{
		Job:      shoalapi.ChildJob{Remotes: []shoalapi.GitRemote{remote}, Deploy: job},
		API:      d.newAPI(),
		Output:   d.output,
		Errors:   d.details,
		Hidden:   d.listHiddenValues,
		OnReport: func(r shoalapi.ChildReport) *shoalapi.ChildOrder { return d.handleReport(ctx, r) },
	})
	if ctx.Err() != nil || d.isSettled {
		return
	}

	// No child waits for a trial that may take days. When it has ended, another one finds out how.
	hasWaited := d.result == nil || d.result == errNoResult && childCtx.Err() != nil && d.isApplied
	snap := d.follower.cfg.Store.Snapshot()
	if hasWaited && hasTrial(snap, d.record.ID) || d.result == nil && d.isNotLive(snap) {
		d.write(ctx, func(s *cluster.FollowStatus) { s.Starts = 0 })
		d.writeResult(ctx, d.resultNow(cluster.FollowInCanaryPhase))
		return
	}

	if d.result == errNoResult {
		d.result = cmp.Or(err, errNoResult)
	}

	d.finish(ctx)
}

// isNotLive reports whether the swarm knows that the commit's revision has not been live, as when its trial has ended
// just after the child.
func (d *deploy) isNotLive(snap *store.Snapshot) bool {
	stack, ok := store.Get[*cluster.Stack](snap, d.record.ID)
	return ok && slices.ContainsFunc(stack.Outcomes, func(o cluster.Outcome) bool {
		return o.ID == d.revision && !o.WasLive
	})
}

// write changes the status. If it cannot, the deploy ends: a later one must know all that this one has done.
func (d *deploy) write(ctx context.Context, change func(*cluster.FollowStatus)) {
	if ctx.Err() != nil {
		return
	}

	err := d.follower.writeState(ctx, d.record, func(next *cluster.Follow) {
		change(&next.Status)
		d.recordAttempt(next)
	})
	if err != nil {
		d.stop()
	}
}

func (d *deploy) resultNow(state cluster.FollowState) cluster.FollowResult {
	result := cluster.FollowResult{Commit: d.commit, State: state, At: d.follower.cfg.Store.Now()}
	result.Revision, result.Warnings = d.revision, d.warnings
	return result
}

func (d *deploy) countStart(s *cluster.FollowStatus) {
	if s.Tried.Commit.ID != d.commit.ID || s.Tried.State.Ended() {
		s.Starts = 0
	}

	d.allowed = claimAllowance(s, d.commit.ID)
	d.isSettled = s.Starts >= maxStarts
	if d.isSettled {
		s.Tried.State = cluster.FollowFailed
		s.Tried.At = d.follower.cfg.Store.Now()
		s.Tried.Error = fmt.Sprintf("its deploy was cut off %d times, as by the loss of the leader: "+
			"check the managers, then run 'shoal stack sync %s'", maxStarts, d.record.ID)
		return
	}

	s.Starts++
	d.starts = s.Starts
	s.Tried = d.resultNow(cluster.FollowDeploying)
}

// newAPI returns the API as the child gets it. Its person names the commit, and so do the audit's entries.
func (d *deploy) newAPI() http.Handler {
	who := roles.Person{Name: "git:" + d.record.ID + "@" + d.commit.ShortID(), Via: "git"}
	who.Grants = []cluster.Grant{cluster.OperatorOf(d.record.ID)}
	who.Records = d.follower.cfg.Store.Snapshot
	if parent := d.record.PreviewOf; parent != "" {
		who.Grants = []cluster.Grant{cluster.Grant(string(cluster.RolePreviewer) + ":" + parent)}
	}
	if d.record.Spec.Unfenced {
		who = roles.Admin(who.Name, who.Via)
	}

	cfg := d.follower.cfg
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Ending the child takes a moment, in which it could bring back what `stack rm` removes.
		snap := cfg.Store.Snapshot()
		record, ok := store.Get[*cluster.Follow](snap, d.record.ID)
		if !ok || record.Version != d.record.Version || isStopped(snap, record, cfg.Store.Now()) {
			d.stop()
			httpapi.RespondError(w, r, errdefs.ErrPermissionDenied.WithMessage(errReplaced.Error()))
			return
		}

		cfg.API.ServeHTTP(w, r.WithContext(roles.WithPerson(r.Context(), who)))
	})
}

func (d *deploy) handleReport(ctx context.Context, r shoalapi.ChildReport) *shoalapi.ChildOrder {
	if len(r.MissingVariables) > 0 {
		d.attempt.MissingVariables = limitNames(r.MissingVariables)
	}

	f := d.follower
	switch {
	case r.Head != nil: // the ref has moved on, or its server has failed
		d.isSettled = true
		d.write(ctx, func(s *cluster.FollowStatus) { s.Starts-- })
		f.noteHead(ctx, d.record, *r.Head)
	case r.Fetched != nil:
		d.noteFetched(ctx, cluster.AlertText(r.Fetched.Subject))
	case r.Digest != "":
		return d.chooseOrder(ctx, cluster.AlertText(r.Digest))
	case r.Applied:
		d.revision = cluster.AlertText(r.Revision)
		d.warnings = cmp.Or(d.warnings, joinWarnings(r.Warnings))
		d.writeResult(ctx, d.resultNow(cluster.FollowRollingOut))
		f.edit(d.record, func(*stack) { d.isApplied = true })
	case r.Converged:
		d.result = nil
		d.attempt.Address = cluster.AlertText(r.Address)
	case r.IsTransient && d.starts < maxStarts:
		d.isSettled = true
		fmt.Fprintf(d.output, "%s\nThe leader tries again in %s.\n", r.Error, retryPause)
		f.edit(d.record, func(s *stack) { s.wanted, s.busyUntil = true, time.Now().Add(retryPause) })
	default:
		d.result = errors.New(r.Error)
		d.attempt.NeedsAllow = limitNames(r.NeedsAllow)
	}
	return nil
}

// joinWarnings returns as many as fit into the record, and counts the others. It prefers the last, which are the swarm's.
func joinWarnings(warnings []string) (lines string) {
	for i, warning := range slices.Backward(warnings) {
		if len(lines) > maxErrorBytes {
			return fmt.Sprintf("%sand %d more\n", lines, i+1)
		}
		lines = cluster.AlertText(warning) + "\n" + lines
	}
	return lines
}

func (d *deploy) noteFetched(ctx context.Context, subject string) {
	d.follower.edit(d.record, func(s *stack) { s.failures, s.pausedUntil = 0, time.Time{} })
	d.commit.Subject, d.isFetched = subject, true
	fmt.Fprintln(d.output, "Commit", d.commit.ShortID(), subject)
	d.write(ctx, func(s *cluster.FollowStatus) {
		s.Tried.Commit = d.commit
		s.Unreachable, s.UnreachableSince = "", time.Time{}
	})
}

// chooseOrder decides what becomes of a loaded stack. It returns nil, and ends the child, if that has a result.
func (d *deploy) chooseOrder(ctx context.Context, digest string) *shoalapi.ChildOrder {
	var next shoalapi.ChildOrder
	var first cluster.Commit
	d.write(ctx, func(s *cluster.FollowStatus) {
		if changesStack(s, digest) {
			s.Changed = s.Tried
		}
		s.Digest = digest

		next.Apply = s.Changed.State == cluster.FollowDeploying
		next.Revision, d.warnings = s.Changed.Revision, s.Changed.Warnings
		d.isSettled = s.Changed.State.Ended()
		d.sharesResult, first = d.isSettled, s.Changed.Commit
		if d.isSettled {
			s.Tried = s.Changed
			s.Tried.Commit = d.commit
		}
	})

	if d.sharesResult {
		fmt.Fprintf(d.output, "The stack is the same as at commit %s, so that commit's result stands.\n", first.ShortID())
	}

	d.hasDigest = true
	if d.isSettled || ctx.Err() != nil {
		d.stop()
		return nil
	}
	return &next
}

func (d *deploy) writeResult(ctx context.Context, result cluster.FollowResult) {
	d.write(ctx, func(s *cluster.FollowStatus) {
		s.Tried = result
		if d.hasDigest {
			first := s.Changed.Commit
			s.Changed = result
			s.Changed.Commit = first
		}
	})
}

func (d *deploy) finish(ctx context.Context) {
	result := d.resultNow(cluster.FollowDeployed)
	if d.result != nil {
		result.State = cluster.FollowFailed
		result.Details = d.details.tail(maxErrorBytes)
		result.Error = strings.ToValidUTF8(fmt.Sprintf("%.*s", maxErrorBytes, d.result), "?")
		if len(d.result.Error()) > maxErrorBytes { // the record has only its start
			fmt.Fprintln(d.output, d.result)
		}
	}

	d.follower.cfg.Log.Info("tried a commit", "stack", d.record.ID, "commit", d.commit.ID, "result", result.State)
	d.writeResult(ctx, result)
}
