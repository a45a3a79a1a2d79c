package follow

import (
	"cmp"
	"context"
	"io"
	"time"

	"shoal.dev/shoal/internal/api/child"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// lookTimeout bounds the child that looks at all repositories. It gives each of them much less.
	lookTimeout = 10 * time.Minute
	maxBackoff  = 15 * time.Minute
	// maxRetryAfter bounds the pause that a server can ask for.
	maxRetryAfter = 6 * time.Hour
)

// startLook starts one child for the stacks that are due. It returns when the next will be, or zero if a child must end
// first.
func (f *Follower) startLook(ctx context.Context, snap *store.Snapshot, active []*cluster.Follow) (next time.Time) {
	if f.looks >= maxLooks {
		return time.Time{}
	}

	now := time.Now()
	isRound := !now.Before(f.nextRound)
	if isRound {
		f.nextRound = now.Add(lookInterval)
	}

	next = f.nextRound
	var due []*cluster.Follow
	for _, record := range active {
		s := f.stacks[record.ID]
		earliest := s.lookedAt.Add(hookInterval)
		earliest = order.Latest(earliest, s.busyUntil)

		switch {
		case s.isLooking:
		case now.Before(earliest):
			if s.wanted && earliest.Before(next) {
				next = earliest
			}
		case s.wanted, isRound && !now.Before(s.pausedUntil):
			s.wanted = false
			s.isLooking = true
			s.lookedAt = now
			due = append(due, record)
		}
	}

	if len(due) > 0 {
		f.looks++
		f.children.Go(func() { f.look(ctx, snap, due) })
	}
	return next
}

// remoteOf returns what a child needs to read a stack's ref.
func remoteOf(snap *store.Snapshot, record *cluster.Follow) shoalapi.GitRemote {
	return shoalapi.GitRemote{
		URL:     record.Spec.URL,
		Ref:     record.Spec.Ref,
		Secret:  snap.SecretText(record.Spec.Secret),
		HostKey: record.Status.HostKey,
		CACert:  record.Spec.CACert,

		IsShared:     record.Spec.Secret != "" && !snap.MayFollowWith(record.Spec.Secret, record.ID, false),
		Branches:     record.Spec.Previews,
		NeedsHostKey: record.Spec.ConfirmHostKey,
	}
}

func (f *Follower) look(ctx context.Context, snap *store.Snapshot, records []*cluster.Follow) {
	call := child.Call{Output: io.Discard, Errors: io.Discard}
	unanswered := map[int]*cluster.Follow{}
	for i, record := range records {
		call.Job.Remotes = append(call.Job.Remotes, remoteOf(snap, record))
		unanswered[i] = record
	}

	answer := func(head shoalapi.GitHead) {
		if record := unanswered[head.Remote]; record != nil {
			delete(unanswered, head.Remote)
			f.noteHead(ctx, record, head)
			f.noteBranches(ctx, record, head)
			f.edit(record, func(s *stack) { s.isLooking = false })
		}
	}
	call.OnReport = func(r shoalapi.ChildReport) *shoalapi.ChildOrder {
		if r.Head != nil {
			answer(*r.Head)
		}
		return nil
	}

	childCtx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()

	err := cmp.Or(f.cfg.RunChild(childCtx, call), errNoResult)
	for i := range unanswered {
		answer(shoalapi.GitHead{Remote: i, Error: err.Error()})
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	f.looks--
	wait.Wake(f.wake)
}

// noteBranches passes on what a look has found. A server that fails has deleted no branch.
func (f *Follower) noteBranches(ctx context.Context, record *cluster.Follow, head shoalapi.GitHead) {
	if record.Spec.Previews == "" || head.Error != "" {
		return
	}

	if err := f.cfg.SyncBranches(ctx, record, head.Branches); err != nil && ctx.Err() == nil {
		f.cfg.Log.Warn("cannot bring the previews in line with the branches", "stack", record.ID, "error", err)
	}
}

// noteHead records where a stack's ref points, or that it cannot be read.
func (f *Follower) noteHead(ctx context.Context, record *cluster.Follow, head shoalapi.GitHead) {
	if ctx.Err() != nil {
		return
	}

	isPending := false
	err := f.writeState(ctx, record, func(next *cluster.Follow) {
		s, snap := &next.Status, f.cfg.Store.Snapshot()
		s.OfferedHostKey = cluster.AlertText(head.OfferedHostKey)

		s.HostKey = cmp.Or(s.HostKey, cluster.AlertText(head.HostKey))
		isPending = head.Commit != s.Tried.Commit.ID || !s.Tried.State.Ended() || hasGainedVariables(snap, next)
		switch {
		case head.Error != "":
			s.Unreachable = cluster.AlertText(head.Error)
			s.UnreachableSince = cmp.Or(s.UnreachableSince, f.cfg.Store.Now())
		case !isPending, s.Tried.State == cluster.FollowRollingOut, s.Tried.State == cluster.FollowInCanaryPhase:
			// Otherwise the fetch has to work too.
			s.Unreachable, s.UnreachableSince = "", time.Time{}
		}
	})

	f.edit(record, func(s *stack) {
		switch {
		case err != nil: // no deploy without the pinned key; the next round repeats the look
		case head.Error != "":
			s.pause(head.RetryAfter)
		case !isPending:
			s.head = ""
			s.failures = 0
			s.pausedUntil = time.Time{}
		case len(f.cfg.Store.Snapshot().OldManagers(cluster.Level)) > 0: // the commit waits for their upgrade
		case s.head != head.Commit:
			s.head = head.Commit
			s.movedAt = time.Now()
		}
	})
}

// pause doubles the time to the next look with each failure, from one round on.
func (s *stack) pause(retryAfter time.Duration) {
	length := min(lookInterval<<min(s.failures, 10), maxBackoff)
	s.failures++
	s.head = ""
	s.pausedUntil = s.lookedAt.Add(length)
	s.busyUntil = time.Now().Add(min(retryAfter, maxRetryAfter))
}
